# Short names for the server's monitor commands. gdb's own `checkpoint` works only without a server.
define when
  monitor when
end
document when
Show the running thread and the number of events that it has completed.
end

define goto
  if $argc == 1
    monitor goto $arg0
  else
    if $argc == 2
      monitor goto $arg0 $arg1
    else
      monitor goto
    end
  end
  continue
end
document goto
Go forwards or backwards to a place, past all breakpoints.
Usage: goto start | end | EVENT | THREAD EVENT | POSITION | NAME
THREAD is a name such as 0.1, which "info threads" shows. NAME is that of a checkpoint.
POSITION is one that "relive why" has printed, such as 812:401a2c.
end

set confirm off
define checkpoint
  if $argc == 0
    monitor checkpoint
  else
    monitor checkpoint $arg0
  end
end
set confirm on
document checkpoint
Give this point of the replay a name for "goto", or list the names.
Usage: checkpoint [NAME]
end

define locks
  monitor locks
end
document locks
Show which thread holds or waits for which lock.
end

define stores
  monitor stores
end
document stores
Show the stores that each thread has made, and that the others cannot see yet. Only "relive hunt" delays stores.
end

define catch-up
  monitor catch-up
  continue
end
document catch-up
Let the other threads run until they would have to wait for the running one.
They return to their places when the replay goes on.
end

# The protocol has only single steps backwards. These hooks tell the server when it may pass over a loop.
define hook-reverse-next
  monitor step-by lines
end
define hook-reverse-step
  monitor step-by lines
end
define hook-reverse-nexti
  monitor step-by instructions
end
define hook-reverse-stepi
  monitor step-by instructions
end
define hook-nexti
  monitor step-by instructions
end
define hook-stepi
  monitor step-by instructions
end
