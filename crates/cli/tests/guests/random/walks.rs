//! Walks a random program backwards and forwards in gdb, and compares the states at the same positions.

use super::text::text;
use super::trial::{self, Level};
use proptest::strategy::ValueTree;
use relive_testing::harness::build::Program;

/// Goes back from the end over the last calls of `mine`, steps to and fro at the earliest, and returns over the same
/// calls. Each `state` is one line, with all general registers and a hash of the top of the stack.
const WALK: &str = r#"define state
  set $hash = 0
  set $word = 0
  while $word < 16
    set $hash = $hash * 31 + ((long *)$rsp)[$word++]
  end
  printf "state %lx %lx %lx %lx %lx %lx %lx %lx %lx", $rip, $rsp, $rbp, $rax, $rbx, $rcx, $rdx, $rsi, $rdi
  printf " %lx %lx %lx %lx %lx %lx %lx %lx", $r8, $r9, $r10, $r11, $r12, $r13, $r14, $r15
  printf " %lx %lx\n", $fs_base, $hash
end
tbreak main
run
goto start
set $start = $pc
goto end
break mine
set $calls = 0
while $calls < 5
  reverse-continue
  if $pc == $start
    if $calls > 0
      continue
    end
    loop_break
  end
  state
  set $calls++
end
if $calls > 0
  disable
  set $steps = 0
  while $steps++ < 4
    stepi
    state
  end
  echo turn\n
  state
  while --$steps > 0
    reverse-stepi
    state
  end
  enable
  while --$calls > 0
    continue
    state
  end
end
echo walked\n
"#;

/// Returns the number of states that were the same in both directions.
pub(crate) fn walk(program: &Program, seed: u64, level: Level) -> Result<usize, String> {
    let whole = text(&trial::generated(seed).current(), true);
    let recording = trial::record(program, &whole, level)?;
    let script = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&script, WALK).expect("a writable file");
    let source = format!("source {}", script.path().display());
    let ended = recording.replay(&["--gdb", "--gdb-batch", "--gdb-command", &source]);
    let output = ended.text();
    let states = |part: &str| -> Vec<String> {
        part.lines().filter(|line| line.starts_with("state ")).map(str::to_owned).collect()
    };
    let (out, back) = output.split_once("turn\n").unwrap_or((&output, ""));
    if output.contains("walked\n") && states(out).iter().eq(states(back).iter().rev()) {
        return Ok(states(out).len());
    }
    Err(format!("seed {seed} at {level:?}: {whole}\n{output}\n{}", ended.stderr))
}
