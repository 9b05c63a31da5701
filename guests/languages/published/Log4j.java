// log4j 1.2 holds the monitor of a logger while it renders a message (bug 41214). So a message whose toString() is
// synchronized deadlocks with a thread that logs under the message's monitor.
import org.apache.log4j.BasicConfigurator;
import org.apache.log4j.Logger;

public class Log4j {
    private static final Logger LOG = Logger.getLogger(Log4j.class);
    private int balance;

    synchronized void deposit() {
        balance++;
        LOG.info("deposit"); // logs
    }

    @Override
    public synchronized String toString() {
        return Integer.toString(balance); // formats
    }

    public static void main(String[] arguments) throws InterruptedException {
        BasicConfigurator.configure();
        Log4j account = new Log4j();
        Thread teller = new Thread(account::deposit, "teller");
        teller.start();
        LOG.info(account);
        teller.join();
    }
}
