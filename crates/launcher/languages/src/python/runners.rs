//! Tells the exceptions that end a test, a thread or a worker process from those that a program catches and survives.
//!
//! The code that runs each of these catches everything, and asks `sys` for the exception. This module reads the stack at such
//! a call. pytest decides only later whether it expected the exception, so there its final reports count too.

use super::objects::Objects;
use crate::exceptions::{Exception, Fate, headline};
use relive_debuginfo::frames::is_dependency;
use relive_debuginfo::names::Frame;

/// A function, by the end of its file's path and its name.
type Function = (&'static str, &'static str);

const PYTEST_PHASE: Function = ("/_pytest/runner.py", "from_call");
const UNITTEST_TEST: Function = ("/unittest/case.py", "run");
const UNITTEST_PART: Function = ("/unittest/case.py", "testPartExecutor");
const CATCHERS: [(Function, Fate); 7] = [
    (("/threading.py", "invoke_excepthook"), Fate::EndedThread),
    (("/multiprocessing/process.py", "_bootstrap"), Fate::Uncaught),
    (PYTEST_PHASE, Fate::FailedTest),
    (UNITTEST_PART, Fate::FailedTest),
    (("/unittest/case.py", "doClassCleanups"), Fate::FailedTest),
    (("/unittest/suite.py", "_addClassOrModuleLevelException"), Fate::FailedTest),
    (("/unittest/loader.py", "_make_failed_import_test"), Fate::FailedTest),
];
/// The modules of those that can end a process with one thread.
pub(super) const MODULES: [&str; 3] = ["multiprocessing.process", "_pytest.runner", "unittest.case"];
/// The classes of pytest's reports, after their modules.
pub(super) const REPORTS: [(&str, &str); 3] =
    [("_pytest.reports", "TestReport"), ("_pytest.reports", "CollectReport"), ("_pytest.subtests", "SubtestReport")];
/// The functions through which the catchers ask.
const HELPERS: [Function; 3] =
    [("/traceback.py", "print_exc"), ("/traceback.py", "format_exc"), ("/_pytest/_code/code.py", "from_current")];

/// A frame of a running thread.
pub(super) struct Active {
    pub(super) address: u64,
    pub(super) frame: Frame,
}

impl Active {
    fn is_in(&self, (file, function): Function) -> bool {
        self.frame.function.as_deref() == Some(function)
            && self.frame.file.as_ref().is_some_and(|it| it.ends_with(file))
    }

    pub(super) fn runs_test(&self) -> bool {
        self.is_in(PYTEST_PHASE) || self.is_in(UNITTEST_TEST)
    }
}

/// pytest's report of a failure.
#[derive(Clone, Debug)]
pub struct FailedTest {
    id: Option<String>,
    /// Such as `setup` or `call`.
    phase: String,
    definition: Option<Frame>,
    /// What the report keeps of the exception. There is no more if another process has run the test.
    pub summary: Option<Exception>,
}

pub(super) fn is_of_pytest(frame: &Frame) -> bool {
    frame.file.as_ref().is_some_and(|file| file.contains("/_pytest/") || file.contains("-packages/pluggy/"))
}

impl Objects<'_> {
    /// The `nodeid` of a test or its report. Since pytest 9.2 it is made from an object.
    fn id_of(&self, object: u64) -> Option<String> {
        match self.attribute(object, "_id").filter(|&id| self.is_instance(id, "NodeId")) {
            Some(id) => self.text_attribute(id, "_str_cache").or_else(|| self.text_attribute(id, "path")),
            None => self.text_attribute(object, "_nodeid").or_else(|| self.text_attribute(object, "nodeid")),
        }
    }

    fn definition(&self, report: u64) -> Option<Frame> {
        let [file, index, _] = self.items(self.attribute(report, "location")?)?[..] else { return None };
        let place = self.line_in(file, index)?;
        Some(Frame { line: place.line?.checked_add(1), ..place })
    }

    fn summary(&self, report: u64) -> Option<Exception> {
        let description = self.attribute(report, "longrepr")?;
        let (text, place) = match self.attribute(description, "reprcrash") {
            Some(crash) => {
                let place = self.line_in(self.attribute(crash, "path")?, self.attribute(crash, "lineno")?)?;
                (self.text_attribute(crash, "message")?, place)
            }
            None => (self.text(description)?, self.definition(report)?),
        };
        let definition = self.definition(report).filter(|_| place.is_standard || is_dependency(&place));
        Some(Exception::new(Fate::FailedTest, headline(text.lines()), [place].into_iter().chain(definition).collect()))
    }

    fn failed_test(&self, report: u64) -> Option<FailedTest> {
        if !self.is_text(self.attribute(report, "outcome")?, "failed") {
            return None;
        }
        Some(FailedTest {
            id: self.id_of(report),
            phase: self.text_attribute(report, "when").unwrap_or("collect".to_owned()),
            definition: self.definition(report),
            summary: self.summary(report),
        })
    }

    /// Nothing leads to the reports once the session is over, so this searches the heap for instances of their `classes`.
    pub(super) fn failed_tests(&self, classes: &[u64]) -> Vec<FailedTest> {
        let fields = self.process.addresses_of(&self.process.heap(), classes);
        let reports = fields.into_iter().filter_map(|field| field.checked_sub(self.layout.header - 8));
        let mut failed: Vec<FailedTest> = reports.filter_map(|report| self.failed_test(report)).collect();
        // The report of a test with a failed subtest has no place of its own.
        let is_vague =
            |test: &FailedTest| test.summary.as_ref().is_none_or(|it| it.stack.first() == test.definition.as_ref());
        failed.sort_by_cached_key(|test| (is_vague(test), test.id.clone()));
        failed
    }

    /// The report of what pytest runs in the first frame of `stack`.
    fn report_of<'a>(&self, stack: &[Active], failed: &'a [FailedTest]) -> Option<&'a FailedTest> {
        let [phase, caller, ..] = stack else { return None };
        let node = self.local(caller.address, "item").or_else(|| self.local(caller.address, "collector"))?;
        let id = self.id_of(node)?;
        let phase = self.text(self.local(phase.address, "when")?)?;
        failed.iter().find(|test| test.id.as_ref() == Some(&id) && test.phase == phase)
    }

    fn of_test(&self, exception: u64, stack: &[Active], failed: &[FailedTest]) -> Option<Exception> {
        // A test may run another one to see it fail.
        let is_nested = |function| stack.iter().filter(|it| it.is_in(function)).count() > 1;
        if is_nested(PYTEST_PHASE) || is_nested(UNITTEST_TEST) {
            return None;
        }
        if let Some(part) = stack.first().filter(|it| it.is_in(UNITTEST_PART))
            && self.integer(self.attribute(self.local(part.address, "self")?, "expecting_failure")?)? != 0
        {
            return None;
        }
        let definition = match stack.iter().position(|it| it.is_in(PYTEST_PHASE)) {
            Some(index) => self.report_of(&stack[index..], failed)?.definition.clone(),
            None => None,
        };
        let mut found = self.exception(exception, Fate::FailedTest)?;
        if !found.has_users_frame() {
            found.stack.extend(definition);
        }
        Some(found)
    }

    /// `exception`, if the code that asks for it in `stack` takes it for a failure.
    pub(super) fn failure(
        &self,
        exception: u64,
        mut stack: impl Iterator<Item = Active>,
        failed: &[FailedTest],
    ) -> Option<Exception> {
        let catcher = stack.find(|it| !HELPERS.into_iter().any(|helper| it.is_in(helper)))?;
        match CATCHERS.into_iter().find(|&(function, _)| catcher.is_in(function))?.1 {
            Fate::FailedTest => {
                self.of_test(exception, &[catcher].into_iter().chain(stack).collect::<Vec<_>>(), failed)
            }
            _ if self.is_instance(exception, "SystemExit") => None,
            fate => self.exception(exception, fate),
        }
    }
}
