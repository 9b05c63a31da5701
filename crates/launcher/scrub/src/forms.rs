//! Says what looks like a credential, by its name or its form.
//!
//! These rules only decide where else a text is looked for, and whether `pack` may keep it unasked. A variable or a
//! private file is blanked whether or not they recognise it.

use regex::bytes::Regex;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path};
use std::sync::LazyLock;

/// A shorter text is in every trace by chance.
pub(crate) const SHORT_BYTES: usize = 4;
/// A text of this length is rarely in a trace by chance.
pub(crate) const LONG_BYTES: usize = 8;

fn regex(pattern: &str) -> Regex {
    Regex::new(&format!("(?-u){pattern}")).expect("the patterns are valid")
}

/// The tokens of some common services, JSON Web Tokens, and private keys in PEM format.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let tokens = [
        r"gh[pousr]_[A-Za-z0-9]{30,255}",
        r"github_pat_\w{22,255}",
        // `x-access-token:` in base64, as actions/checkout leaves it in .git/config.
        r"eC1hY2Nlc3MtdG9rZW46[A-Za-z0-9+/]{20,}",
        r"glpat-[\w-]{20,255}",
        r"A[KS]IA[A-Z0-9]{16}\b",
        r"xox[abprs]-[0-9][\w-]{10,255}",
        r"\bsk-[\w-]{40,255}",
        r"[sr]k_live_[A-Za-z0-9]{16,255}",
        r"AIza[\w-]{35}",
        r"npm_[A-Za-z0-9]{36}",
        r"pypi-AgE[\w-]{50,}",
        r"\bhf_[A-Za-z0-9]{34}\b",
        r"eyJ[\w-]{10,}\.eyJ[\w-]{10,}\.[\w-]{10,}",
    ];
    regex(&format!(r"({})|PRIVATE KEY(?: BLOCK)?-----(?:\s|\\n)*([\w+/=\s\\:,-]{{40,}}?)\s*-----END", tokens.join("|")))
});

/// The password in a URL or after curl's `--user`, and the value of HTTP's header `Authorization`.
static IN_CONTEXT: LazyLock<Regex> = LazyLock::new(|| {
    let value = r#"([^\s\x00"']+)"#;
    regex(&format!(
        r#"://[^/\s:@\x00]*:([^/\s@\x00]+)@|\s(?:-u|--user)[ =]["']?[^\s:]+:{value}|(?:(?i:authorization: *[a-z]+)|\bBearer) +{value}"#
    ))
});

/// A name and its value: `NAME=VALUE`, `"name": "value"`, `--name value`, or `password value` as in `.netrc`.
static ASSIGNMENT: LazyLock<Regex> = LazyLock::new(|| {
    regex(
        r#"(?:([A-Za-z_][\w.-]*)["']?[ \t]*[=:][ \t]*|(?:^|\s)--?([A-Za-z][\w-]+) +|\b(?:login|machine)\s+\S+\s+(password)[ \t]+)(?:"([^"\n]*)"|'([^'\n]*)'|([^\s\x00"'&;,=-][^\s\x00"'&;,]*))"#,
    )
});

/// The words of a name such as `npm_config__authToken`, in lower case.
fn words(name: &[u8]) -> Vec<String> {
    static WORD: LazyLock<Regex> = LazyLock::new(|| regex("[A-Z]?[a-z]+|[A-Z]+"));
    WORD.find_iter(name).map(|word| String::from_utf8_lossy(word.as_bytes()).to_lowercase()).collect()
}

/// Whether a value is a small number, or a word such as `true`.
pub(crate) fn is_switch(value: &[u8]) -> bool {
    let names = ["true", "false", "yes", "no", "on", "off", "none", "null", "auto"];
    value.len() < SHORT_BYTES && value.iter().all(u8::is_ascii_digit)
        || names.iter().any(|name| value.eq_ignore_ascii_case(name.as_bytes()))
}

/// Whether a value is an absolute path, or a list that begins with one. A key in base64 may begin with a slash too.
pub(crate) fn is_path(value: &[u8]) -> bool {
    let first = value.split(|&byte| byte == b':').next().unwrap_or_default();
    match Path::new(OsStr::from_bytes(first)).components().take(2).collect::<Vec<_>>()[..] {
        [Component::RootDir] => true,
        [Component::RootDir, Component::Normal(top)] => Path::new("/").join(top).exists(),
        _ => false,
    }
}

/// Whether a text is so short or so plain that other files have it by chance, such as the password `postgres`.
pub(crate) fn is_common(text: &[u8]) -> bool {
    let is_word = text.iter().all(u8::is_ascii_lowercase) || text.iter().all(u8::is_ascii_digit);
    text.len() < LONG_BYTES || is_word && text.len() < 2 * LONG_BYTES
}

/// Whether a text looks like random bytes in base64.
fn is_random(text: &[u8]) -> bool {
    let class = |byte: &u8| u8::from(byte.is_ascii_digit()) + 2 * u8::from(byte.is_ascii_uppercase());
    let changes = text.array_windows().filter(|[one, other]| class(one) != class(other)).count();
    let tests = [u8::is_ascii_digit, u8::is_ascii_lowercase, u8::is_ascii_uppercase];
    text.len() >= 3 * LONG_BYTES
        && text.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+/=_-".contains(byte))
        && tests.iter().all(|test| text.iter().any(test))
        && 2 * changes >= text.len()
}

/// Whether the name says that `value` is a credential.
fn is_named_credential(name: &[u8], value: &[u8]) -> bool {
    const ENDINGS: [&str; 9] =
        ["password", "passwd", "passphrase", "secret", "token", "apikey", "credential", "credentials", "authorization"];
    const LAST: [&str; 4] = ["pass", "pwd", "pin", "pat"];
    const VAGUE: [&str; 8] = ["key", "auth", "cookie", "dsn", "webhook", "signature", "salt", "secrets"];
    const ABOUT: [&str; 9] = ["file", "path", "dir", "sock", "name", "type", "method", "user", "endpoint"];
    const VERBS: [&str; 7] = ["no", "use", "with", "skip", "disable", "enable", "require"];
    let words = words(name);
    let (Some(first), Some(last)) = (words.first(), words.last()) else { return false };
    let is_among = |list: &[&str], word: &String| list.contains(&word.as_str());
    if value.len() < SHORT_BYTES
        || is_switch(value)
        || is_path(value)
        || is_among(&ABOUT, last)
        || is_among(&VERBS, first)
    {
        return false;
    }
    let is_sure = |word: &String| ENDINGS.iter().any(|ending| word.ends_with(ending));
    let is_number = value.iter().all(u8::is_ascii_digit);
    is_sure(last)
        || is_among(&LAST, last)
        || words.iter().any(|word| is_sure(word) && !is_number || is_among(&VAGUE, word) && !is_common(value))
}

/// Whether the whole value of a variable or an option is a credential.
pub(crate) fn is_credential(name: &[u8], value: &[u8]) -> bool {
    is_named_credential(name, value) || is_random(value) && !is_path(value)
}

/// The credentials that their form alone gives away. Any data may be searched for these.
pub(crate) fn tokens(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    first_groups(&TOKEN, text)
}

fn first_groups<'a>(regex: &'a Regex, text: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    regex.captures_iter(text).filter_map(|found| Some(found.iter().skip(1).flatten().next()?.as_bytes()))
}

/// Whether a script or a template only says where the credential comes from.
fn is_reference(value: &[u8]) -> bool {
    value.starts_with(b"$") || value.array_windows().any(|pair| [b"${", b"$(", b"{{", b"%s"].contains(&pair))
}

/// Whether a value has only words such as `pass`, as those in tests and examples do.
fn is_example(value: &[u8]) -> bool {
    static EXAMPLE: LazyLock<Regex> = LazyLock::new(|| {
        regex("(?i)^(?:pass|word|secret|token|user|name|test|dummy|fake|example|foo|bar|my|your|%2[0-9a-f]|[ _-])+$")
    });
    EXAMPLE.is_match(value)
}

/// The credentials in an argument, a variable's value or a private file. In the text of a program, a value without quotes
/// is an expression.
pub(crate) fn credentials(text: &[u8], is_program: bool) -> Vec<&[u8]> {
    let mut found: Vec<&[u8]> = tokens(text).chain(first_groups(&IN_CONTEXT, text)).collect();
    let mut start = 0;
    while let Some(groups) = ASSIGNMENT.captures_at(text, start) {
        let mut parts = groups.iter().skip(1).flatten();
        let (Some(name), Some(value)) = (parts.next(), parts.next()) else { break };
        let is_literal = !is_program || groups.get(6).is_none();
        // `Authorization: Bearer` is followed by the credential.
        let is_scheme = value.as_bytes().eq_ignore_ascii_case(b"bearer") || value.as_bytes() == b"Basic";
        if is_literal && !is_scheme && is_named_credential(name.as_bytes(), value.as_bytes()) {
            found.push(value.as_bytes());
        }
        // The value may have assignments of its own.
        start = name.end();
    }
    found.retain(|value| value.len() >= SHORT_BYTES && !is_reference(value) && !is_example(value));
    found
}

/// The credentials in the words of a command.
pub(crate) fn in_arguments<'a>(arguments: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut found: Vec<_> = arguments.iter().flat_map(|word| credentials(word, false)).collect();
    // An argument may have spaces and quotes in its value.
    let joined = arguments.iter().filter_map(|word| split_variable(word));
    let apart = arguments.array_windows().filter(|[name, value]| name.starts_with(b"-") && !value.starts_with(b"-"));
    for (name, value) in joined.chain(apart.map(|&[name, value]| (name, value))) {
        let is_name = name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(byte));
        if is_name && is_named_credential(name, value) && !is_reference(value) {
            found.push(value);
        } else if let (b"-u" | b"--user", Some(colon)) = (name, value.iter().position(|&byte| byte == b':')) {
            found.extend(Some(&value[colon + 1..]).filter(|password| !is_common(password)));
        }
    }
    found
}

/// The two parts of `NAME=VALUE`.
pub(crate) fn split_variable(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let at = text.iter().position(|&byte| byte == b'=')?;
    Some((&text[..at], &text[at + 1..]))
}

fn has_extension(path: &Path, extensions: &str) -> bool {
    path.extension().is_some_and(|extension| extensions.split(' ').any(|known| extension == known))
}

/// Whether a file's name says that it is a credential, or has some that no rule can tell from the rest.
pub(crate) fn is_credential_file(path: &Path) -> bool {
    const NAMES: &str = ".env .pgpass .git-credentials .Xauthority credentials credentials.toml credentials.json id_rsa \
                         id_dsa id_ecdsa id_ed25519 shadow token";
    let name = path.file_name().unwrap_or_default();
    NAMES.split(' ').any(|known| name == known)
        || name.as_bytes().starts_with(b".env.")
        || has_extension(path, "key p12 pfx jks keytab")
}

/// Whether the path of a private file says that it is a credential.
pub(crate) fn is_private_credential(path: &Path) -> bool {
    let is_named = path.parent().is_some_and(|folder| folder.ends_with("secrets"))
        || path.file_stem().is_some_and(|stem| is_named_credential(stem.as_bytes(), b"any-contents"));
    is_credential_file(path) || is_named && (path.extension().is_none() || has_extension(path, "txt json"))
}

/// Whether a file's name says that it has credentials among other settings, in a syntax that [`in_settings`] knows.
pub(crate) fn is_settings_file(path: &Path) -> bool {
    path.file_name().is_some_and(|name| [".netrc", ".npmrc", ".pypirc", ".my.cnf"].iter().any(|known| name == *known))
}

/// The credentials in such a file. A value there may have any character, up to the end of its line or word.
pub(crate) fn in_settings(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    static SETTING: LazyLock<Regex> =
        LazyLock::new(|| regex(r#"([\w.-]+)[ \t]*[=:][ \t]*([^\n]*\S)|\b(password|account)\s+("[^"\n]*"|\S+)"#));
    let mut start = 0;
    let settings = std::iter::from_fn(move || {
        let (_, [name, value]) = SETTING.captures_at(text, start)?.extract();
        start = text.subslice_range(name)?.end;
        Some((name, value))
    });
    let is_secret =
        |name: &[u8], value| is_named_credential(if name == b"account" { b"password" } else { name }, value);
    settings.filter(move |&(name, value)| is_secret(name, value) && !is_reference(value)).map(|(_, value)| value)
}

/// Whether a file's name says that an interpreter runs it.
pub(crate) fn is_program_file(path: &Path) -> bool {
    has_extension(path, "py pyc js mjs cjs ts sh bash rb pl pm lua php class jar")
}

#[cfg(test)]
mod tests {
    use super::{credentials, in_arguments, in_settings, is_credential, is_private_credential};

    #[test]
    fn variables_are_told_from_settings() {
        let is =
            |text: &str| text.split_once('=').is_some_and(|(name, value)| is_credential(name.as_ref(), value.as_ref()));
        let credentials = "API_TOKEN=made-up PGPASSWORD=postgres MYSQL_PWD=made-up npm_config__authToken=made-up DB_PASS=1234 \
                           AWS_ACCESS_KEY_ID=MADEUP_aws SECRET_KEY_BASE=made-up AWS_SECRET_ACCESS_KEY=/made/up0 \
                           OTHER=aB3dE9fGh1JkL2mNo4PqR5sT";
        let settings = "NUM_KEYS=3 MAX_TOKENS=4096 TOKENIZERS_PARALLELISM=false TOKEN_LIMIT=100000 PWD=/tmp SORT_KEY=name \
                        SSH_AUTH_SOCK=/tmp/agent.1 TOKEN_TYPE=bearer KEYBOARD=de-latin1 USE_TOKEN=always AUTHOR=A.N.Other \
                        COMMIT=5e75ce2714b8daaf9b2baacca4abba6e00604248 FILTER=TestReadsLongLinesWithUtf8";
        assert_eq!(credentials.split(' ').filter(|text| !is(text)).collect::<Vec<_>>(), [""; 0]);
        assert_eq!(settings.split(' ').filter(|text| is(text)).collect::<Vec<_>>(), [""; 0]);
    }

    fn check(text: &str, is_program: bool, expected: &[&str]) {
        let mut found: Vec<_> =
            credentials(text.as_bytes(), is_program).into_iter().map(String::from_utf8_lossy).collect();
        found.dedup();
        assert_eq!(found, expected, "{text}");
    }

    #[test]
    fn only_the_secret_part_of_a_text_is_found() {
        check("postgres://app:made-up@db.invalid/app", false, &["made-up"]);
        check("https://host.invalid:8080/a?x=1&token=made-up&y=2", false, &["made-up"]);
        check("curl -H 'Authorization: Bearer made-up' -u me:other", false, &["made-up", "other"]);
        check("machine db.invalid login me password made-up", false, &["made-up"]);
        check(r#"{"user": "me", "password": "made up"}"#, false, &["made up"]);
        check("OPTIONS=-Dtrust.password=made-up ./test --token other", false, &["made-up", "other"]);
        check(r#"./test --token "$API_TOKEN" --key-file a_file_1 -k test_token x.py"#, false, &[]);
        check("token = self.token\nSECRET_KEY = 'made-up'\n", true, &["made-up"]);
        check("http://user:pass%20pass@host.invalid password='my_secret'", true, &[]);
        let body = "A".repeat(64);
        check(&format!("-----BEGIN RSA PRIVATE KEY-----\n{body}\n-----END RSA PRIVATE KEY-----"), true, &[&body]);
        let token = format!("ghp_{}", "a".repeat(36));
        check(&format!("using {token}."), true, &[&token]);
    }

    #[test]
    fn a_setting_is_secret_to_its_end() {
        let text = b"registry=https://host.invalid/\n//host.invalid/:_authToken=made up;1\nmachine a login b password\n c&d4 port 1";
        assert_eq!(in_settings(text).collect::<Vec<_>>(), [&b"made up;1"[..], b"c&d4"]);
    }

    #[test]
    fn a_file_is_a_credential_by_its_name() {
        let is = |path: &str| is_private_credential(path.as_ref());
        assert!(["/run/secrets/db", "a/db_password", "api-key.txt", "credentials.toml", "token"].into_iter().all(is));
        assert!(!["token.py", "package.json", ".netrc", "keys", "cache/dc7166bc"].into_iter().any(is));
    }

    #[test]
    fn an_argument_may_follow_its_option() {
        let found =
            |words: &[&'static str]| in_arguments(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
        assert_eq!(found(&["test", "--password", "made up"]), [b"made up"]);
        assert_eq!(found(&["test", "--no-auth", "test_login.py", "--token", "--quiet"]).len(), 0);
    }
}
