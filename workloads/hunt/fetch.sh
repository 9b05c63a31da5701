# Functions for suites.toml. Each unpacks the source of $PACKAGE at $VERSION into the current folder.

unpack() {
    tar --extract --strip-components=1 --no-same-owner --file "$1"
}

# The upstream archive in Debian 12, from the system's mirror. Few systems list source packages, so apt gets
# lists of its own, which the suites share.
from_debian() {
    state=$(dirname "$PWD")/.apt
    mkdir -p "$state/lists/partial" "$state/parts"
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
    echo "deb-src ${mirror:?apt knows no mirror of Debian} bookworm main" > "$state/sources.list"
    set -- -qq -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts="$state/parts" \
        -o Dir::State::Lists="$state/lists" -o Dir::Cache="$state"
    apt-get "$@" update
    apt-get "$@" source --download-only --only-source "$PACKAGE"
    unpack "${PACKAGE}_$VERSION".orig.tar.*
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
