//! The race detector on lock-free code, other allocators, the loader and OpenMP's work sharing, with default flags. The
//! programs are in `guests/libraries` and `workloads/lockfree`.

use relive_testing::needs;
use relive_testing::site::Site;

/// Runs a compiler's command line, in which `$G` and `$L` are the two folders.
fn built(command: &str) -> Site {
    let site = Site::new();
    site.run(&format!("G=$GUESTS/libraries L=$REPOSITORY/workloads/lockfree; {command} -g -pthread")).expect_code(0);
    site
}

/// Expects no race at all, and returns the number of replays.
#[track_caller]
fn clean(site: &Site, arguments: &str) -> usize {
    let ended = site.run(&format!("relive record -q ./a.out {arguments} >/dev/null && relive races -v"));
    assert_eq!(ended.text().lines().next(), Some("no data races"), "{}{}", ended.text(), ended.stderr);
    let replays = ended.stderr.matches("looking for races").count();
    ended.expect_code(0);
    replays
}

/// Expects a first race that is certain and whose description has `words`. Returns the report on one line.
#[track_caller]
fn racy(site: &Site, arguments: &str, words: &str) -> String {
    let ended = site.run(&format!("relive races --live -- ./a.out {arguments}"));
    let text = ended.text().split_whitespace().collect::<Vec<_>>().join(" ");
    let first = text.split_once("#1 ").and_then(|(_, rest)| rest.split("fingerprint").next()).unwrap_or_default();
    assert!(first.contains("certain: ") && first.contains(words), "{}{}", ended.text(), ended.stderr);
    ended.expect_code(66);
    text
}

#[test(full)]
fn a_hand_over_through_an_atomic_needs_one_replay() {
    let site = built("g++ -O2 $L/handover.cpp");
    assert_eq!([clean(&site, ""), clean(&site, "--store 1")], [1, 1]);
}

#[test(full)]
fn lock_free_programs_need_one_replay() {
    for source in ["-O2 $L/ring.cpp", "-O2 $L/stealing.cpp", "-O0 $L/handover.cpp", "-O2 $G/tickets.cpp"] {
        assert_eq!(clean(&built(&format!("g++ {source}")), "--store 1 -n 20000"), 1, "{source}");
    }
}

#[test(full)]
fn a_large_hand_over_at_the_sync_level_has_no_race() {
    let site = built("g++ -O2 $L/handover.cpp");
    for arguments in ["", "--store 1"] {
        let ended = site.run(&format!("relive races --live --level sync -- ./a.out -n 100000 {arguments}"));
        assert!(ended.text().starts_with("no data races\n"), "{}{}", ended.text(), ended.stderr);
    }
}

#[test(full)]
fn a_race_behind_a_lock_free_queue_is_found() {
    racy(&built("g++ -O2 -DRACY $L/ring.cpp"), "", "// planted");
}

#[test(full)]
fn a_counter_publishes_only_what_precedes_the_count_that_was_read() {
    let site = built("g++ -O2 $G/progress.cpp");
    assert_eq!(clean(&site, "99"), 1);
    racy(&site, "100", "data[100]");
}

#[test(full)]
fn only_the_planted_race_counts_in_a_tbb_program() {
    needs::TBB.require();
    let site = built("g++ -O1 $G/tbb.cpp -ltbb");
    site.run("relive races --live -- ./a.out").expect_code(0);
    racy(&site, "racy", "// planted");
}

#[test(full)]
fn another_allocators_blocks_are_the_heaps() {
    needs::ALLOCATORS.require();
    for library in ["libjemalloc.so.2", "libtcmalloc_minimal.so.4"] {
        let site = built(&format!("g++ -O1 $G/allocator.cpp -l:{library}"));
        clean(&site, "");
        racy(&site, "racy", "400 bytes inside a heap block of 800 bytes");
    }
}

#[test(full)]
fn reference_counts_of_libstdcxx_and_the_loaders_lock_order() {
    clean(&built("g++ -O2 $G/exception.cpp"), "");
    clean(&built("gcc $G/loader.c"), "");
}

#[test(full)]
fn the_last_owner_of_an_exceptions_message_frees_it_at_every_level() {
    let site = built("g++ -O2 $G/message.cpp");
    for level in ["sync", "atomics", "serial"] {
        let ended = site.run(&format!("relive races --live --level {level} -- ./a.out"));
        assert!(ended.text().starts_with("no data races\n"), "{level}: {}{}", ended.text(), ended.stderr);
    }
    assert!(racy(&site, "racy", "// planted").starts_with("1 data race #1"));
}

#[test(full)]
fn a_replay_with_another_last_owner_proves_no_race() {
    let site = built("g++ -O2 $G/message.cpp");
    for _ in 0..relive_testing::repetitions(4, 40) {
        let ended = site.run("relive races --live --level sync -- ./a.out cold");
        let said = format!("{}{}", ended.text(), ended.stderr);
        assert!(said.starts_with("no data races\n") || said.contains("diverged"), "{said}");
        assert!(!said.contains("certain: "), "{said}");
    }
}

#[test(full)]
fn the_last_owner_of_any_object_of_libstdcxx_frees_it() {
    const PROGRAMS: &str = "filesystem_error recursive locale exception_ptr runtime_error logic_error system_error \
                            callbacks init directory shared_ptr weak_ptr future";
    let site = built("g++ -O1 $G/counts.cpp");
    for program in PROGRAMS.split(' ').take(if relive_testing::long() { usize::MAX } else { 4 }) {
        clean(&site, program);
    }
}

#[test(full)]
fn a_descriptors_use_races_with_its_close() {
    let site = built("gcc $G/close.c");
    for first in ["write", "close"] {
        assert!(racy(&site, first, "file descriptor").contains("closes"), "{first}");
    }
    clean(&site, "joined");
}

#[test(full)]
fn a_plain_store_races_with_an_atomic_update() {
    racy(&built("gcc $G/plain_store.c"), "", "served = 0");
}

#[test(full)]
fn a_plain_update_of_an_atomic_counter_needs_a_second_replay_only_if_it_races() {
    for level in ["-O0", "-O2"] {
        let site = built(&format!("gcc {level} $G/plain_update.c"));
        for order in ["ap", "pa", "pp"] {
            racy(&site, order, "served++");
            assert_eq!(clean(&site, &format!("{order}m")), 1, "{level} {order}");
        }
    }
}

#[test(full)]
fn relaxed_loads_and_stores_of_an_atomic_counter_are_never_a_certain_race() {
    let site = built("gcc -O2 $G/plain_update.c");
    clean(&site, "rr");
    let stripped = site.run("strip a.out && relive races --live -- ./a.out rr").expect_code(125);
    assert!(stripped.text().starts_with("undecided; "), "{}", stripped.text());
}

#[test(full)]
fn a_signal_after_the_unlock_races_with_free() {
    racy(&built("gcc $G/late_signal.c"), "", "pthread_cond_broadcast(call)");
}

#[test(full)]
fn chunks_that_one_thread_runs_are_concurrent() {
    let site = built("gcc -fopenmp $G/omp_chunks.c");
    for construct in ["s", "d", "g"] {
        racy(&site, construct, "weight");
    }
    racy(&built("gcc -fopenmp $G/omp_teams.c"), "", "arrivals");
}

#[test(full)]
fn teams_race_on_a_variable_that_shares_a_cache_line_with_their_frames() {
    let site = built("gcc -fopenmp $G/omp_target_teams.c");
    for offset in ["0", "16", "32", "48"] {
        racy(&site, offset, "visits");
    }
}

#[test(full)]
fn sections_race_unless_both_take_the_lock() {
    let site = built("gcc -fopenmp $G/omp_sections.c");
    for arguments in ["1", "0 heap", "1 heap"] {
        racy(&site, arguments, "omp_sections.c:12");
    }
    clean(&site, "2");
    clean(&site, "2 heap");
}

#[test(full)]
fn a_load_that_the_compiler_has_speculated_races_only_if_its_value_is_used() {
    let site = built("gcc -O1 $G/speculated_load.c");
    clean(&site, "");
    racy(&site, "member", "discount");
}

#[test(full)]
fn constructs_that_move_data_have_dependences() {
    let site = built("gcc -fopenmp $G/omp_target_data.c");
    clean(&site, "");
    racy(&site, "nowait", "value");
}

#[test(full)]
fn membarrier_orders_in_both_directions() {
    let site = built("gcc -DCALL=SYS_membarrier $G/membarrier.c");
    clean(&site, "");
    racy(&site, "query", "setting");
}

#[test(full)]
fn correct_openmp_programs_have_no_race() {
    needs::CLANG.require();
    for command in ["gcc $G/omp_own_data.c", "clang $G/omp_own_data.c", "gcc $G/omp_target.c", "clang $G/omp_calloc.c"]
    {
        clean(&built(&format!("{command} -fopenmp")), "");
    }
}

#[test(full)]
fn newer_entry_points_of_libomp_are_followed_or_noted() {
    let site = built("gcc -shared -fPIC -DRUNTIME -o libomp.so $G/omp_newer.c && gcc $G/omp_newer.c ./libomp.so");
    assert!(racy(&site, "", "total").contains("an unknown function of OpenMP's runtime runs and orders (1 time)"));
}

#[test(long)]
fn many_tasks_need_one_replay() {
    assert_eq!(clean(&built("gcc -fopenmp $G/omp_many_tasks.c"), ""), 1);
}

#[test(full)]
fn a_sample_of_a_large_array_shows_its_race() {
    let text = racy(&built("gcc -O1 $G/array.c"), "", "cells");
    assert!(text.contains("lonely") && text.contains("a further cache line with racing bytes"), "{text}");
}

#[test(full)]
fn a_certain_race_is_found_outside_a_sample_with_only_possible_races() {
    for (flag, headline, status) in [("", "undecided; ", 125), ("-DVECTOR", "1 data race", 66)] {
        let ended = built(&format!("cp $G/array.c . && gcc -O1 {flag} array.c"))
            .run("rm array.c; relive races --live -- ./a.out");
        assert!(ended.text().starts_with(headline), "{}", ended.text());
        ended.expect_code(status);
    }
}
