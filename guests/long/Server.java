// The server of server.c, with the JDK's HTTP server. /crash writes to address 0, so the JVM aborts.
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.lang.reflect.Field;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import sun.misc.Unsafe;

public class Server {
    static final Map<Long, String> sessions = new ConcurrentHashMap<>();
    static final AtomicLong served = new AtomicLong();
    static Unsafe unsafe;

    static void handle(HttpExchange exchange) throws IOException {
        long number = served.incrementAndGet();
        if (exchange.getRequestURI().getPath().equals("/crash"))
            unsafe.putLong(0, number);
        sessions.put(number % 10000, exchange.getRequestHeaders().getFirst("Cookie"));
        if (number % 100 == 0)
            System.out.println(number);
        byte[] body = (number + "$").getBytes();
        exchange.sendResponseHeaders(200, body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }

    public static void main(String[] arguments) throws Exception {
        Field field = Unsafe.class.getDeclaredField("theUnsafe");
        field.setAccessible(true);
        unsafe = (Unsafe) field.get(null);
        System.setProperty("sun.net.httpserver.nodelay", "true");
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 16);
        server.createContext("/", Server::handle);
        server.setExecutor(Executors.newFixedThreadPool(4));
        server.start();
        Files.writeString(Path.of("port"), server.getAddress().getPort() + "\n");
    }
}
