# Compiles Orders.cs with the .NET SDK in the folder $1. It calls the compiler directly, so it needs no package source.
set -e
export DOTNET_CLI_TELEMETRY_OPTOUT=1 DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1
printf -- '-reference:"%s"\n' "$1"/packs/Microsoft.NETCore.App.Ref/*/ref/*/*.dll >references
"$1"/dotnet "$1"/sdk/*/Roslyn/bincore/csc.dll -nologo -optimize -out:Orders.dll @references "$SOURCES"/Orders.cs
cat >Orders.runtimeconfig.json <<END
{"runtimeOptions": {
    "framework": {"name": "Microsoft.NETCore.App", "version": "10.0.0"},
    "configProperties": {"System.Globalization.Invariant": true}
}}
END
