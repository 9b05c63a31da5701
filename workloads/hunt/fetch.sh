# Functions for suites.toml and flaky.toml. Each from_* unpacks the source of $PACKAGE at $VERSION into the current
# folder.

unpack() {
    tar --extract --strip-components=1 --no-same-owner --file "$1"
}

# The upstream archive in Debian 12, or in the release that a version like "trixie/1.2.3" names, from the system's
# mirror. Few systems list source packages, so apt gets lists of its own, which the suites share.
from_debian() {
    case $VERSION in
        */*) release=${VERSION%/*} ;;
        *) release=bookworm ;;
    esac
    state=$(dirname "$PWD")/.apt/$release
    mkdir -p "$state/lists/partial" "$state/parts"
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
    echo "deb-src ${mirror:?apt knows no mirror of Debian} $release main" > "$state/sources.list"
    set -- -qq -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts="$state/parts" \
        -o Dir::State::Lists="$state/lists" -o Dir::Cache="$state"
    apt-get "$@" update
    apt-get "$@" source --download-only --only-source "$PACKAGE"
    unpack "${PACKAGE}_${VERSION#*/}".orig.tar.*
}

# The empty workspaces keep cargo from taking these packages for members of relive's.
from_crates() {
    mkdir -p .fetch/src
    touch .fetch/src/lib.rs
    printf '[workspace]\n[package]\nname = "fetch"\nedition = "2021"\n[dependencies]\n%s = "=%s"\n' \
        "$PACKAGE" "$VERSION" > .fetch/Cargo.toml
    (cd .fetch && cargo vendor --quiet --respect-source-config)
    cp -r ".fetch/vendor/$PACKAGE"/* .
    printf '\n[workspace]\n' >> Cargo.toml
}

# Also installs the package and the arguments in ./venv.
from_pypi() {
    /usr/bin/python3 -m venv venv
    venv/bin/pip download --quiet --no-deps --no-binary "$PACKAGE" "$PACKAGE==$VERSION"
    unpack "$PACKAGE-$VERSION.tar.gz"
    venv/bin/pip install --quiet "$PACKAGE==$VERSION" "$@"
}

# Also installs the arguments, in place of the package's linters and compilers.
from_npm() {
    unpack "$(npm pack --silent "$PACKAGE@$VERSION")"
    npm pkg delete devDependencies
    npm install --silent --ignore-scripts --no-audit "$@"
}

# Makes the folder the Go module $1, with Debian's copies of the other arguments as its only dependencies.
go_module() {
    printf 'module %s\n\ngo 1.19\n' "$1" > go.mod
    shift
    for module; do
        mkdir -p "vendor/$module"
        cp -rL "/usr/share/gocode/src/$module"/* "vendor/$module"
    done
}

# Copies Debian's JUnit 5, with its console launcher, and the jars that the arguments name to ./jars.
junit_jars() {
    mkdir jars
    for jar in junit-jupiter-api junit-jupiter-engine junit-jupiter-params junit-platform-commons \
        junit-platform-console junit-platform-engine junit-platform-launcher junit-platform-reporting opentest4j \
        opentest4j-reporting-events opentest4j-reporting-schema apiguardian-api picocli "$@"; do
        cp "/usr/share/java/$jar.jar" jars
    done
}

# Keeps lints that are newer than a crate from failing its build.
allow_lints() {
    mkdir -p .cargo
    printf '[build]\nrustflags = ["--cap-lints=allow"]\n' > .cargo/config.toml
}
