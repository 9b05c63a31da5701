//! What the commands write and remove: only relive's own files, whole or not at all, and with no invisible characters.

use relive_testing::site::{Site, expect_message};

fn stdout(site: &Site, script: &str) -> String {
    site.run(script).expect_code(0).text()
}

/// A site with the trace `T`.
fn recorded(options: &str) -> Site {
    let site = Site::new();
    site.run(&format!("relive record -q -o T {options} -- true --password=word")).expect_code(0);
    site
}

#[test]
fn no_command_replaces_a_file_of_the_user() {
    let site = recorded("");
    let script =
        "relive pack -q T -o only.relive && echo mine | tee T.html main.c core T.relive only && ln -s main.c link &&
        ln -s missing dangling && mkdir man && ln -s ../main.c man/relive-rm.1";
    site.run(script).expect_code(0);
    let state = || stdout(&site, "ls -lA . man | grep -v '^d\\|^total'; cksum T.html main.c core T.relive only*");
    let before = state();
    let mut commands = ["view T", "pack T", "core T", "unpack only.relive", "man -o man"].map(String::from).to_vec();
    for command in ["view", "export", "pack", "core"] {
        commands.extend(["main.c", "only.relive", "link", "dangling"].map(|file| format!("{command} T -o {file}")));
    }
    for command in commands {
        expect_message(&site.run(&format!("relive {command}")).expect_code(125), &["exist"]);
    }
    assert_eq!(state(), before);
}

#[test]
fn an_analysis_replaces_no_file_of_the_user_in_the_trace() {
    let site = Site::new();
    let racy = "int n; void *add(void *it) { n++; return it; } int main(void) { pthread_t t; pthread_create(&t, 0, add, 0); add(0); pthread_join(t, 0); }";
    site.write("racy.c", &format!("#include <pthread.h>\n{racy}\n"));
    site.run("cc -g -pthread racy.c && relive record -q -o T ./a.out && echo '[1]' >T/sources.json").expect_code(0);
    site.run("relive races --json T >T/races.json").expect_code(66);
    site.run("relive races T").expect_code(66);
    assert_eq!(site.json("cat T/races.json")["complete"], true);
    assert_eq!(stdout(&site, "cat T/sources.json"), "[1]\n");
}

#[test]
fn an_earlier_output_is_replaced_by_a_private_one() {
    let site = recorded("");
    site.run("touch out && ln -s out link && relive man -o man && relive man -o man").expect_code(0);
    for command in ["view --no-races", "export --format csv", "export --format paje", "export", "view --no-races"] {
        let script = format!("umask 022; chmod 644 out; relive {command} T -o link && stat -c '%a %F' out link");
        assert_eq!(stdout(&site, &script), "600 regular file\n777 symbolic link\n", "{command}");
    }
    assert_eq!(stdout(&site, "umask 022; relive view --no-races T && stat -c %a T.html"), "600\n");
}

#[test]
fn a_pipe_or_a_descriptor_is_written_to_as_it_is() {
    let site = recorded("");
    let export = "relive export T --format csv -o";
    let rows = stdout(&site, &format!("{export} -"));
    assert!(rows.starts_with("type,"), "{rows}");
    for script in [
        format!("echo mine; {export} /dev/stdout | cat"),
        format!("echo mine >log; {export} /dev/stdout >>log && cat log"),
        format!("echo mine >log; {export} /dev/fd/3 3>>log && cat log"),
        format!("echo mine; mkfifo pipe; {export} pipe & cat pipe; wait $! && {export} /dev/null"),
    ] {
        assert_eq!(stdout(&site, &script), format!("mine\n{rows}"), "{script}");
    }
}

#[test]
fn rm_refuses_a_folder_that_only_has_the_names_of_a_trace() {
    let site = Site::new();
    let files = "nightly/job.json nightly/manifest.json nightly/recipe.json model/wheel.part.json model/a.tape \
                 league/rank-1/manifest.json bell/ring/cuts.json log/p00000.trace";
    let script =
        format!("mkdir store; cd store; dirname {files} | xargs mkdir -p; echo '{{\"format\": 1}}' | tee {files}");
    site.run(&script).expect_code(0);
    for folder in ["nightly", "model", "league", "bell", "log"] {
        expect_message(&site.run(&format!("relive rm store/{folder}")).expect_code(125), &["none of its files"]);
    }
    site.run(&format!("relive record -q true && relive rm --all && cd store && ! ls true-1 && cat {files}"))
        .expect_code(0);
}

#[test]
fn rm_takes_a_damaged_trace_but_not_the_users_files_in_it() {
    let site = recorded("");
    let files = "T/a.tape\nT/job.json\nT/races.json\nT/recipe.json\nT/snapshots/manifest.json\nT/wheel.part.json\n";
    let script =
        format!("mkdir T/snapshots; echo {{}} | tee {}; truncate -s 30 T/manifest.json", files.replace('\n', " "));
    site.run(&script).expect_code(0);
    assert_eq!(stdout(&site, "relive rm T && find T -type f | LC_ALL=C sort"), files);
}

/// `signal NUMBER FOLDER COMMAND…` runs the command. The kernel sends it the signal as it creates its first entry in the folder.
const SIGNAL: &str = r"
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/inotify.h>
#include <unistd.h>
int main(int count, char **words) {
    int events = inotify_init(), number = atoi(words[1]);
    signal(number, SIG_DFL);
    if (inotify_add_watch(events, words[2], IN_CREATE | IN_ONESHOT) < 0 || fcntl(events, F_SETOWN, getpid()) ||
        fcntl(events, F_SETSIG, number) || fcntl(events, F_SETFL, O_ASYNC))
        return 2;
    return execvp(words[3], words + 3);
}
";

#[test]
fn an_interrupted_command_leaves_nothing() {
    let site = recorded("--level syscall");
    site.write("signal.c", SIGNAL);
    site.run("gcc -o signal signal.c && relive pack -q T && mkdir -p out cache/relive/unpacked").expect_code(0);
    for (folder, command) in [
        ("out", "relive unpack T.relive out/U"),
        ("out", "relive pack T -o out/P"),
        ("out", "relive trim T --keep-last 1s -o out/S"),
        ("out", "relive core T -o out/core"),
        ("out", "relive export T -o out/T.csv"),
        ("cache/relive/unpacked", "env XDG_CACHE_HOME=\"$PWD/cache\" relive ps T.relive"),
    ] {
        for signal in [1, 2, 15] {
            let script = format!("./signal {signal} {folder} {command}; echo $?; ls -A {folder}");
            assert_eq!(stdout(&site, &script), format!("{}\n", 128 + signal), "{command}");
        }
    }
    assert_eq!(stdout(&site, "./signal 1 out nohup relive unpack T.relive out/U && ls -A out"), "U\n");
}

/// `@` stands for U+202E, which reverses the rest of a line. The threads have a race, and take two locks in both orders.
const NAMES: &str = r#"
#define _GNU_SOURCE
#include <pthread.h>
#include <unistd.h>
pthread_mutex_t locks[2];
int count;
static void *work(void *first) {
    pthread_setname_np(pthread_self(), "@name");
    count++; // @ comment
    usleep(10000);
    pthread_mutex_lock(&locks[0]), pthread_mutex_lock(&locks[1]);
    pthread_mutex_unlock(&locks[1]), pthread_mutex_unlock(&locks[0]);
    return first;
}
int main(void) {
    pthread_t thread;
    pthread_create(&thread, 0, work, 0);
    count++;
    pthread_join(thread, 0);
    pthread_mutex_lock(&locks[1]), pthread_mutex_lock(&locks[0]);
    *(volatile int *)0 = count; // @ comment
}
"#;

#[test(full)]
fn no_output_has_a_character_that_reverses_text() {
    let site = Site::new();
    let reversing = |text: &str| text.replace('@', "\u{202e}");
    site.write(&reversing("a@.c"), &reversing(NAMES));
    site.run(&reversing("gcc -g -w -pthread -o a@ a@.c && relive record -q ./a@ b@; relive record -q -o T@ ./a@ b@"))
        .expect_code(139);
    let reports = ["races", "locks", "critical-path", "ps", "ls", "stats", "dump", "why", "log --writes count"];
    let mut commands: Vec<_> = reports.iter().flat_map(|it| [format!("{it} --json"), (*it).to_owned()]).collect();
    commands.extend(["races", "locks"].map(|name| format!("{name} --format sarif")));
    commands.extend(["csv", "paje", "perfetto"].map(|format| format!("export --format {format} -o -")));
    commands.push("view -o -".to_owned());
    commands.push(reversing("stats T@"));
    for command in commands {
        let ended = site.run(&format!("relive {command}"));
        let text = ended.text() + &ended.stderr;
        assert!([0, 66].contains(&ended.code) && !text.contains('\u{202e}'), "{command}: {}\n{text}", ended.code);
    }
    assert!(stdout(&site, "relive export --format csv -o -").contains(r"\u{202e}name"));
}
