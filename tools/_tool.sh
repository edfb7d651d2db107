# Shared by the scripts in tools/, which set `root` and source this file.

. "$root/bin/_bootstrap"

# Print the script's first comment for --help, and refuse other options and more than one argument.
check_arguments() {
    case ${1-} in
    -h | --help)
        sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$0"
        exit
        ;;
    -*) fail "there is no option $1; see $0 --help" ;;
    esac
    [ $# -le 1 ] || fail "too many arguments; see $0 --help"
}

# Install the packages of tools/NAME/requirements.lock, and set `python` to their interpreter. They get an environment of
# their own, so that bin/test doesn't have to install them.
install_tool() { # <name>
    lock=$root/tools/$1/requirements.lock
    environment=$root/build/environments/$1
    python=$environment/bin/python
    unset PYTHONPATH PYTHONHOME
    if cmp -s "$lock" "$environment/installed.lock" && [ -x "$python" ]; then
        return
    fi
    echo "installing the locked packages into $environment" >&2
    find_python # The python3 of macOS is too old.
    "$python" -m venv --clear "$environment" ||
        fail "this needs Python 3.11 or newer with venv; set PYTHON=/path/to/python if python3 is another one"
    python=$environment/bin/python
    "$python" -m pip install --quiet --disable-pip-version-check --no-compile --no-deps --require-hashes -r "$lock" ||
        fail "pip couldn't install $lock; see its message above"
    cp "$lock" "$environment/installed.lock"
}
