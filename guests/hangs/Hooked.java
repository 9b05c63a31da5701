// The main thread waits for a shutdown hook, which runs when another process asks the program to end. It prints a dot first.
import java.util.concurrent.CountDownLatch;

public class Hooked {
    public static void main(String[] words) throws InterruptedException {
        CountDownLatch stopped = new CountDownLatch(1);
        Runtime.getRuntime().addShutdownHook(new Thread(stopped::countDown));
        System.out.print(".");
        System.out.flush();
        stopped.await();
    }
}
