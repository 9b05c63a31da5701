// Four threads fill a concurrent map and increment a plain counter. The output shows the lost updates and the order.
//
// usage: java Threads ROUNDS
import java.util.concurrent.ConcurrentHashMap;

public class Threads {
    static int counter;

    public static void main(String[] arguments) throws InterruptedException {
        int rounds = Integer.parseInt(arguments[0]);
        ConcurrentHashMap<Integer, Integer> tally = new ConcurrentHashMap<>();
        StringBuffer order = new StringBuffer();
        Thread[] threads = new Thread[4];
        for (int index = 0; index < threads.length; index++) {
            int who = index;
            threads[who] = new Thread(() -> {
                for (int round = 0; round < rounds; round++) {
                    tally.merge(round % 1009, 1, Integer::sum);
                    counter++;
                    if (round % (rounds / 20) == 0) {
                        order.append(who);
                    }
                }
            });
            threads[who].start();
        }
        for (Thread thread : threads) {
            thread.join();
        }
        System.out.println(counter + " " + order);
    }
}
