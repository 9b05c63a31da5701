//! The options of the MPI launchers, by which relive knows where a program begins on their command lines.

use crate::JobError;
use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::path::Path;

/// The options of a launcher. Each list has their names without dashes, separated by blanks.
#[derive(Debug)]
pub(super) struct Syntax {
    flags: &'static str,
    /// Those with one value that are in no other list.
    with_value: &'static str,
    with_name_and_value: &'static str,
    counts: &'static str,
    /// Those whose value names hosts, or a file that does.
    hosts: &'static str,
    /// Those that take the programs from a file.
    program_files: &'static str,
    /// It is `srun`, which reads `-n2` as `-n 2`, and chooses hosts by itself.
    is_slurm: bool,
}

/// Open MPI's launchers and MPICH's Hydra have the same names, so they share one table.
const MPIRUN: Syntax = Syntax {
    flags: "V allow-run-as-root bind-to-core bind-to-socket bycore bynode byslot continuous d debug \
        debug-daemons debug-daemons-file debug-devel disable-auto-cleanup disable-hostname-propagation \
        disable-recovery disable-x display-allocation display-devel-allocation display-devel-map \
        display-diffable-map display-map display-topo do-not-launch do-not-resolve enable-recovery enable-x \
        envall envnone fwd-mpirun-port genvall genvnone get-stack-traces index-argv-by-rank info l \
        leave-session-attached merge-stderr-to-stdout nolocal nooversubscribe noprefix novm oversubscribe \
        pernode pmi-port preload-binary prepend-rank print-all-exitcodes profile q quiet report-bindings \
        report-child-jobs-separately report-state-on-timeout s set-cwd-to-session-dir show-progress \
        skip-launch-node tag-output timestamp-output use-hwthread-cpus v verbose version xml",
    with_value: "N am bind-to bootstrap bootstrap-exec cpu-list cpu-set cpus-per-proc cpus-per-rank demux display \
        envlist errfile-pattern genvlist gpus-per-proc h help iface launch-agent launcher launcher-exec \
        localhost map-by max-restarts max-vm-size membind nameserver npernode npersocket ompi-server \
        order-nodes outfile-pattern output output-filename path personality ppn ppr prefix preload-files \
        prepend-pattern rank-by report-pid report-uri rmk stdin timeout topolib tune usize wd wdir x \
        xml-file xterm app-prefix forward-signals gpu-support initial-errhandler memory-alloc-kinds \
        output-directory pmix-prefix pset rtos runtime-options set-env spawn-timeout stream-buffering \
        tmpdir unset-env with-ft",
    with_name_and_value: "append-env env genv gmca gpmixmca mca omca pmixmca prepend-env prtemca",
    counts: "c n np",
    hosts: "H add-host add-hostfile default-hostfile f host hostfile hosts machinefile rankfile rf",
    program_files: "app configfile",
    is_slurm: false,
};

/// An optional value must be joined to its option, so such options are flags here.
const SRUN: Syntax = Syntax {
    flags: "E I K O Q X exact exclusive immediate k kill-on-bad-exit l label no-kill overcommit overlap \
        oversubscribe preserve-env propagate pty quiet s u unbuffered v verbose",
    with_value: "A C D G J N W account c chdir constraint cpu-bind cpus-per-task d dependency distribution e error \
        exclude export gpu-bind gpus gpus-per-node gpus-per-task gres hint i input job-name jobid m mem \
        mem-bind mem-per-cpu mpi nodes ntasks-per-core ntasks-per-node ntasks-per-socket o output p \
        partition q qos r relative reservation t task-epilog task-prolog threads-per-core time wait x",
    with_name_and_value: "",
    counts: "n ntasks",
    hosts: "F nodefile nodelist w",
    program_files: "multi-prog",
    is_slurm: true,
};

/// An option's name, and the value that is part of the same word.
#[derive(Clone, Copy)]
struct Given<'a> {
    name: &'a str,
    joined: Option<&'a str>,
}

impl Given<'_> {
    fn is_in(self, list: &str) -> bool {
        list.split_whitespace().any(|name| name == self.name)
    }
}

impl Syntax {
    pub(super) fn of(launcher: &Path) -> &'static Self {
        if launcher.ends_with("srun") { &SRUN } else { &MPIRUN }
    }

    /// Returns `None` if `word` is no option.
    fn option<'a>(&self, word: &'a OsStr) -> Option<Given<'a>> {
        // A joined value need not be UTF-8.
        let text = word.as_encoded_bytes().utf8_chunks().next()?.valid().strip_prefix('-')?;
        if self.is_slurm
            && let Some((name, rest)) = text.split_at_checked(1)
            && let short = (Given { name, joined: Some(rest).filter(|rest| !rest.is_empty()) })
            && self.takes_value(short)
        {
            return Some(short);
        }
        let text = text.trim_start_matches('-');
        Some(match text.split_once('=') {
            Some((name, value)) => Given { name, joined: Some(value) },
            None => Given { name: text, joined: None },
        })
    }

    fn takes_value(&self, option: Given<'_>) -> bool {
        [self.with_value, self.counts, self.hosts].iter().any(|list| option.is_in(list))
    }

    pub(super) fn takes_name_and_value(&self, word: &OsStr) -> bool {
        self.option(word).is_some_and(|option| option.is_in(self.with_name_and_value))
    }

    /// How many of the following words belong to `option`, if that is known.
    fn values_of(&self, option: Given<'_>, next: Option<&OsString>) -> Option<usize> {
        if option.joined.is_some() || option.name.is_empty() || option.is_in(self.flags) {
            Some(0)
        } else if option.is_in(self.with_name_and_value) {
            // Hydra also accepts `-genv NAME=VALUE`.
            Some(if next.is_some_and(|next| next.as_encoded_bytes().contains(&b'=')) { 1 } else { 2 })
        } else if self.takes_value(option) {
            Some(1)
        } else {
            next.is_none_or(|next| self.option(next).is_some()).then_some(0)
        }
    }

    /// The number of ranks that `options` ask for.
    pub(super) fn count(&self, options: &[OsString]) -> Option<u32> {
        let count_at = |at: usize| {
            let option = self.option(&options[at]).filter(|option| option.is_in(self.counts))?;
            option.joined.or_else(|| options.get(at + 1)?.to_str())?.parse::<u32>().ok()
        };
        (0..options.len()).filter_map(count_at).reduce(u32::saturating_add)
    }

    pub(super) fn names_hosts(&self, options: &[OsString]) -> bool {
        self.is_slurm || options.iter().filter_map(|word| self.option(word)).any(|option| option.is_in(self.hosts))
    }

    /// Finds the programs in a launcher's `argv`. A colon separates them, and each has options before it.
    pub(super) fn find_programs(
        &self,
        words: &[OsString],
        is_program: impl Fn(&OsString) -> bool,
    ) -> Result<Vec<Range<usize>>, JobError> {
        let mut programs = Vec::new();
        let mut start = 1;
        for part in words.get(1..).unwrap_or_default().split(|word| word == ":") {
            programs.extend(self.find_program(part, &is_program)?.map(|at| start + at..start + part.len()));
            start += part.len() + 1;
        }
        Ok(programs)
    }

    /// An unknown option may or may not take the next word. Exactly one reading must then lead to a program.
    fn find_program(
        &self,
        part: &[OsString],
        is_program: impl Fn(&OsString) -> bool,
    ) -> Result<Option<usize>, JobError> {
        let mut starts = Vec::new();
        let mut unknown = None;
        let mut at = 0;
        while let Some(word) = part.get(at) {
            let Some(option) = self.option(word) else {
                starts.push(at);
                break;
            };
            if option.is_in(self.program_files) {
                return Err(JobError::ProgramsInFile(word.to_string_lossy().into_owned()));
            }
            let values = self.values_of(option, part.get(at + 1));
            if values.is_none() {
                unknown.get_or_insert(word);
                starts.push(at + 1);
            }
            at += 1 + values.unwrap_or(1);
        }
        let Some(unknown) = unknown else { return Ok(starts.pop()) };
        starts.retain(|&at| is_program(&part[at]));
        match starts[..] {
            [only] => Ok(Some(only)),
            _ => Err(JobError::UnknownOption(unknown.to_string_lossy().into_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Syntax;
    use std::ffi::OsString;

    fn parse(line: &str) -> (&'static Syntax, Vec<OsString>) {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        (Syntax::of(words[0].as_ref()), words)
    }

    fn programs(line: &str) -> Option<String> {
        let (syntax, words) = parse(line);
        let found = syntax.find_programs(&words, |word| ["a", "b", "ssh", "time"].iter().any(|name| word == name));
        let texts = found.ok()?.into_iter().map(|range| words[range].join(" ".as_ref()).into_string().unwrap());
        Some(texts.collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn programs_are_found_among_options_and_their_values() {
        for (line, expected) in [
            ("mpirun -np 4 a -n 2 b", "a -n 2 b"),
            ("mpirun --mca plm_rsh_agent ssh --oversubscribe -x time a", "a"),
            ("mpiexec -launcher ssh -genv A b -n 1 a x : -n 3 b", "a x, b"),
            ("mpiexec -genv A=1 a b", "a b"),
            ("mpiexec -np=2 -ppn 2 -wdir below ./absent a", "./absent a"),
            ("mpirun --unknown value a", "a"),
            ("mpirun --unknown a input", "a input"),
            ("mpirun --unknown -n 2 a b", "a b"),
            ("mpirun --prepend-env X[:] b --tmpdir ssh a", "a"),
            ("mpirun --version", ""),
            ("srun -n2 -J time --mpi=pmi2 -l a b", "a b"),
            ("srun -ln 2 a", "a"),
        ] {
            assert_eq!(programs(line).as_deref(), Some(expected), "{line}");
        }
    }

    #[test]
    fn an_unclear_command_line_is_refused() {
        for line in ["mpirun --unknown ssh a", "mpirun --unknown x y", "mpirun --app file", "srun --multi-prog file"] {
            assert_eq!(programs(line), None, "{line}");
        }
    }

    #[test]
    fn counts_are_added_up_however_they_are_written() {
        for (line, count) in [("mpirun -np=2 : -c 3", Some(5)), ("srun -n4 -c 2", Some(4)), ("mpirun -N 2", None)] {
            let (syntax, words) = parse(line);
            assert_eq!(syntax.count(&words), count, "{line}");
        }
    }
}
