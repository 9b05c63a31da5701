# The server debugs one process. With other settings gdb would leave it, or hold it, at its first fork.
set follow-fork-mode parent
set detach-on-fork on
define set hookpost-follow-fork-mode
  if $_streq($_gdb_setting_str("follow-fork-mode"), "child")
    echo relive: the server cannot follow a child; replay with --process N or --ptrace\n
    set follow-fork-mode parent
  end
end
define set hookpost-detach-on-fork
  if !$_gdb_setting("detach-on-fork")
    echo relive: the server cannot debug a child too; replay with --process N or --ptrace\n
    set detach-on-fork on
  end
end

# The protocol does not say whether there is a catchpoint, and backwards each fork costs a scan.
define catch hookpost-fork
  monitor catch-forks-backwards
end
define catch hookpost-vfork
  monitor catch-forks-backwards
end
define tcatch hookpost-fork
  monitor catch-forks-backwards
end
define tcatch hookpost-vfork
  monitor catch-forks-backwards
end
