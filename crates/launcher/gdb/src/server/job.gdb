# The commands for a whole MPI job. Rank N is inferior N + 1, and gdb attaches to it when the user first selects it.
set schedule-multiple on
set print inferior-events off
set print thread-events off
# Starting a rank may take a replay of the job.
set remotetimeout 1000000

define hookpost-inferior
  if $_thread == 0
    eval "attach %d", $_inferior
  end
end

define rank
  if $argc == 1
    eval "inferior %d", ($arg0) + 1
  else
    monitor ranks
  end
end
document rank
Select a rank, and start it if necessary; or show where each rank is.
Usage: rank [N]
end

define messages
  monitor messages
end
document messages
List the messages that have been sent and not yet received.
end

define goto-send
  if $argc == 0
    monitor goto-send
  else
    eval "monitor goto-send %lu", (unsigned long) &($arg0)
  end
  source SCRIPT
end
document goto-send
Go from a receive to its send, in the rank that has made it.
Usage: goto-send [VARIABLE]
The receive is the one on the present line, or else the rank's last one. With VARIABLE it is the last one into that
variable, and $sent then has the address from which it was sent.
end

# Neither `monitor` nor a step backwards says which inferior is selected.
define hook-monitor
  eval "monitor select %d", $_inferior
end
define hook-reverse-finish
  hook-monitor
end
define hook-finish
  hook-monitor
end
define hook-next
  hook-monitor
end
define hook-step
  hook-monitor
end
define hook-run
  hook-monitor
end
define hook-start
  hook-monitor
end
define hook-starti
  hook-monitor
end
