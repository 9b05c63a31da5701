// Two threads enter two monitors in opposite orders. With "throw" the program throws an exception instead.
import java.util.concurrent.CyclicBarrier;

public class TwoOrders {
    static final Object config = new Object(), output = new Object();
    static final CyclicBarrier both = new CyclicBarrier(2);

    static void enter(Object first, Object second) {
        synchronized (first) {
            try {
                both.await();
            } catch (Exception error) {
                throw new IllegalStateException(error);
            }
            synchronized (second) { // guilty
                System.out.println("entered");
            }
        }
    }

    public static void main(String[] arguments) {
        if (arguments.length > 0) {
            new java.util.ArrayDeque<String>().pop(); // throws
        }
        new Thread(() -> enter(output, config), "writer").start();
        enter(config, output);
    }
}
