%% Twenty processes send words to a server, which counts them in a map. The argument is the number of calls for each.
-module(tally).
-export([main/1]).

main([Argument]) ->
    Calls = list_to_integer(Argument),
    Main = self(),
    Server = spawn(fun() -> serve(#{}) end),
    Clients = [spawn(fun() -> Main ! {self(), call(Server, Calls, 0)} end) || _ <- lists:seq(1, 20)],
    io:format("~p~n", [lists:sum([receive {Client, Sum} -> Sum end || Client <- Clients])]),
    halt().

call(_Server, 0, Sum) ->
    Sum;
call(Server, Calls, Sum) ->
    Server ! {self(), lists:usort([integer_to_binary(Calls * N rem 1009) || N <- lists:seq(1, 50)])},
    receive
        Counted -> call(Server, Calls - 1, Sum + Counted)
    end.

serve(Counts) ->
    receive
        {Client, Words} ->
            Client ! length(Words),
            serve(lists:foldl(fun count/2, Counts, Words))
    end.

count(Word, Counts) ->
    maps:update_with(Word, fun(Count) -> Count + 1 end, 1, Counts).
