//! Tests of the tokenizer, of what is found in its tokens, and of the stored form.

use super::directives::{includes, macros};
use super::file::SourceFile;
use super::includes::HeaderSearch;
use super::tokens::{Kind, Syntax, tokens};
use super::{BinaryFacts, Facts, Moves, Operation, fences, operations};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// The operation at the text's `@`, which is removed.
fn at(text: &str) -> Option<Operation> {
    let (line, column) = (1..).zip(text.lines()).find_map(|(number, line)| Some((number, line.find('@')?))).unwrap();
    let file = SourceFile::parse(text.replace('@', "").as_bytes(), Syntax::C);
    operations::at(&file.operations, line, Some(column as u32 + 1))
}

fn names(text: &str, syntax: Syntax) -> String {
    tokens(text.as_bytes(), syntax).iter().filter(|it| it.kind == Kind::Name).map(|it| it.text).collect()
}

#[test]
fn comments_and_literals_hold_no_names() {
    for text in
        ["a /* x /* */ b", "a // x \\\r\n x\nb", r#"a "x\"x" '"' b"#, r#"a R"x()" x)x" b"#, "a 1'000 b", "a 'x\nb"]
    {
        assert_eq!(names(text, Syntax::C), "ab", "{text}");
    }
    for text in ["a /* /* x */ x */ b", "a // \\\nb", "&'a 'x' '\\'' b", "a r#\"x\" x\"# b", "a \"x\nx\" b"] {
        assert_eq!(names(text, Syntax::Rust), "ab", "{text}");
    }
}

#[test]
fn a_raw_string_without_an_end_hides_nothing() {
    assert_eq!(names("a(R\"x\"); b();", Syntax::C), "aRb");
}

fn headers(text: &str) -> Vec<String> {
    includes(&tokens(text.as_bytes(), Syntax::C)).into_iter().map(|include| include.name).collect()
}

#[test]
fn directives_name_headers_and_free_words() {
    let text = "# include <a/b.h>\nint x;\n#define GET(p) \\\n  load(p, N)\n#define M (p)\n";
    assert_eq!(headers(text), ["a/b.h"]);
    assert_eq!(macros(&tokens(text.as_bytes(), Syntax::C)), [("GET", vec!["load", "N"]), ("M", vec!["p"])]);
    assert_eq!(headers("/*\n#include <a.h>\n*/ #include \\ \n <b//c.h>"), ["b//c.h"]);
}

#[test]
fn only_the_headers_of_other_platforms_are_left_out() {
    for (condition, wanted) in [
        ("ifdef _WIN32 // comment", &["b", "c"][..]),
        ("if defined(__APPLE__) || defined(__FreeBSD__)", &["b", "c"]),
        ("if !defined(_WIN32)", &["a", "c"]),
        ("ifdef __linux__", &["a", "c"]),
        ("if defined(_WIN32) || HAVE_A", &["a", "b", "c"]),
        ("ifndef GUARD", &["a", "b", "c"]),
    ] {
        let text = format!("#{condition}\n#if X\n#include <a>\n#endif\n#else\n#include <b>\n#endif\n#include <c>");
        assert_eq!(headers(&text), wanted, "{condition}");
    }
}

#[test]
fn the_form_of_an_include_says_where_its_header_may_be() {
    let root = tempfile::tempdir().unwrap();
    for file in ["src/a.h", "src/atomic", "include/a.h", "include/b.h"].map(|name| root.path().join(name)) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "").unwrap();
    }
    for (directive, wanted) in [
        ("#include \"a.h\"", Some(&["src/a.h"][..])),
        ("#include_next \"a.h\"", Some(&["src/a.h", "include/a.h"])),
        ("#include \"b.h\"", Some(&["include/b.h"])),
        ("#include <atomic>", Some(&[])),
        ("#include <absent.h>", None),
        ("#include CONFIG", None),
    ] {
        let include = &includes(&tokens(directive.as_bytes(), Syntax::C))[0];
        let found = HeaderSearch::around([root.path()]).find(include, &root.path().join("src/a.c"));
        assert_eq!(found, wanted.map(|names| names.iter().map(|name| root.path().join(name)).collect()), "{directive}");
    }
}

#[test]
fn the_token_at_the_column_says_which_moves_are_atomic() {
    for (text, expected) in [
        ("if (@__atomic_load_n(&ready, __ATOMIC_ACQUIRE)) use(data);", Some(Moves::Loads)),
        ("if (__atomic_load_n(&ready, __ATOMIC_ACQUIRE)) @use(data);", None),
        ("@__atomic_store_n (&ready, value, __ATOMIC_RELEASE);", Some(Moves::Stores)),
        ("@ATOMIC_GET(ready);", Some(Moves::Perhaps)),
        ("@qatomic_read(&ready);", Some(Moves::Perhaps)),
        ("@nonatomic = 1;", None),
        ("@ANATOMICAL(x);", None),
        ("#  pragma omp atomic write\n// why\n@ready = value;", Some(Moves::Stores)),
        ("#pragma omp atomic write\nready = value; @data = 1;", None),
        ("/* größe */ x = 1; @", None),
    ] {
        assert_eq!(at(text).map(|operation| operation.moves), expected, "{text}");
    }
    let file = SourceFile::parse("é = __atomic_load_n(&ready, 2);".as_bytes(), Syntax::C);
    assert_eq!(operations::at(&file.operations, 1, None).unwrap().moves, Moves::Perhaps);
    assert_eq!(operations::at(&file.operations, 1, Some(u32::MAX)), None);
}

#[test]
fn an_operation_is_relaxed_only_if_all_its_own_orders_are() {
    for (text, expected) in [
        ("@atomic_fetch_add_explicit(&count, 1,\n  memory_order_relaxed);", true),
        ("count.fetch_add@(1, std::memory_order::relaxed);", true),
        ("self.count.@fetch_add(size(item), Ordering::Relaxed,);", true),
        ("@self.released.store(1, /* not Release */ Relaxed);", true),
        ("@atomic_load_explicit(&release_count, memory_order_relaxed);", true),
        ("@count.compare_exchange(0, 1, Acquire, Relaxed);", false),
        ("@count.compare_exchange(0, 1, success, Relaxed);", false),
        ("@count.compare_exchange(0, 1, Relaxed, Relaxed);", true),
        ("@ready.store(count.load(std::memory_order_relaxed));", false),
        ("@ready.store(is_relaxed /* memory_order_relaxed */);", false),
        ("@mode.store(Mode::Relaxed);", false),
        ("@ready.store(1, shared ? order : memory_order_relaxed);", false),
        ("@count++; other.load(std::memory_order_relaxed);", false),
        ("@atomic_load_explicit(&count, memory_order_relaxed", false),
        ("#pragma omp atomic\n@count++;", true),
        ("#pragma omp atomic seq_cst\n@count++;", false),
        ("@#pragma omp parallel for \\\n reduction(+:sum)", true),
    ] {
        assert_eq!(at(text).is_some_and(|operation| operation.relaxed), expected, "{text}");
    }
}

#[test]
fn a_fence_counts_if_the_last_function_reaches_it() {
    for (text, expected) in [
        ("void f() { __atomic_thread_fence(2); }", true),
        ("void f() { int fence; offence(); climb(); puts(\"fence()\"); /* fence() */ }", false),
        ("#define A __sync_synchronize\n#define B A()\nvoid f() { B; }", true),
        ("#define A __sync_synchronize()\nvoid g() { A; } void f() { f(); }", false),
        ("namespace n { void g() { std::atomic_thread_fence(o); } } void f() { n::g(); }", true),
        ("void f() { smp_wmb(); }", true),
        ("void paint_fence() {} void f() { paint_fence(); pthread_barrier_wait(b); }", false),
        ("void f() { asm volatile(\"\" ::: \"memory\"); }", true),
        ("void f() {\n#pragma omp flush\n}", true),
        ("void f() {\n#if A\n}\n#else\n__sync_synchronize(); }\n#endif", true),
    ] {
        let all = SourceFile::parse(text.as_bytes(), Syntax::C).definitions;
        assert_eq!(fences::reach_fence(vec![all.last().unwrap()], all.iter()), expected, "{text}");
    }
}

/// Arbitrary bytes between the pieces that the tokenizer and its users look for.
fn any_source() -> impl Strategy<Value = Vec<u8>> {
    let pieces = "#if |#else|#endif|!|<|>|/*|*/|//|\\|\n|\r|\"|'|R\"|r#|#|(|)|{|}|[|]|,|;|::| |é|1|\
        Relaxed|atomic_load(|#define |#include |#pragma omp |atomic ";
    let piece = prop::sample::select(pieces.split('|').map(Vec::from).collect::<Vec<_>>());
    let part = prop_oneof![9 => piece, 1 => any::<u8>().prop_map(|byte| vec![byte])];
    prop::collection::vec(part, 0..60).prop_map(|parts| parts.concat())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_tokens_of_any_text_are_in_order_and_at_their_positions(text in any_source()) {
        for syntax in [Syntax::C, Syntax::Rust] {
            let all = tokens(&text, syntax);
            prop_assert!(all.windows(2).all(|pair| pair[0].end <= pair[1].start));
            prop_assert!(includes(&all).len() + macros(&all).len() <= text.split(|&byte| byte == b'\n').count());
            for token in all {
                let (line, column) = token.start;
                let rest = text.splitn(line as usize, |&byte| byte == b'\n').last().unwrap();
                prop_assert!(rest[column as usize - 1..].starts_with(token.text.as_bytes()));
                prop_assert!((1..=line).contains(&token.logical_line));
                prop_assert!(token.text.is_empty() || token.end.0 == line + token.text.matches('\n').count() as u32);
            }
            SourceFile::parse(&text, syntax);
        }
    }

    #[test]
    fn facts_survive_storage_and_damage_does_not_panic(text in any_source(), place: prop::sample::Index, byte: u8) {
        let files = [("a.c".to_owned(), SourceFile::parse(&text, Syntax::C).operations)].into();
        let facts = Facts { binaries: [("id".to_owned(), BinaryFacts { files, fences: [(12, true)].into(), ..BinaryFacts::default() })].into() };
        let mut json = facts.to_json();
        prop_assert_eq!(Facts::parse(&json), Some(facts));
        let place = place.index(json.len());
        prop_assert_eq!(Facts::parse(&json[..place]), None);
        json[place] = byte;
        for binary in Facts::parse(&json).unwrap_or_default().binaries.values() {
            for all in binary.files.values() {
                operations::at(all, 1, None);
            }
        }
    }
}
