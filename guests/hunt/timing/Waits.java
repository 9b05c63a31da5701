// With "sleep", a sleep stands in for a join. With "woken", a thread sets its state after it has signalled. A second
// argument makes each correct.
import java.util.concurrent.CountDownLatch;

public class Waits {
    static volatile boolean isReady;

    public static void main(String[] args) throws Exception {
        boolean isFixed = args.length > 1;
        CountDownLatch done = new CountDownLatch(1);
        Thread worker = new Thread() {
            public void run() {
                try {
                    Thread.sleep(20);
                } catch (InterruptedException unexpected) {
                    return;
                }
                done.countDown();
                isReady = true;
            }
        };
        worker.start();
        if (isFixed) worker.join();
        else if (args[0].equals("sleep")) Thread.sleep(200); // <sleep>
        else done.await();
        if (!isReady) throw new AssertionError("not ready");
    }
}
