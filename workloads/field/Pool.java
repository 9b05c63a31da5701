import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;

/** Counts in a concurrent map from an executor, and then runs a parallel stream. The argument multiplies both. */
public class Pool {
    public static void main(String[] arguments) throws InterruptedException {
        int scale = arguments.length > 0 ? Integer.parseInt(arguments[0]) : 1;
        var counts = new ConcurrentHashMap<String, Integer>();
        var pool = Executors.newFixedThreadPool(3);
        IntStream.range(0, 20000 * scale).forEach(n -> pool.execute(() -> counts.merge("k" + n % 97, 1, Integer::sum)));
        pool.shutdown();
        pool.awaitTermination(1, TimeUnit.HOURS);
        long digits = IntStream.range(0, 500000 * scale).parallel().mapToLong(n -> Integer.toString(n).length()).sum();
        System.out.println(counts.get("k5") + " " + digits);
    }
}
