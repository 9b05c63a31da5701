import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** Three threads write, parse, price and rank batches of orders. The argument is the number of batches. */
public class Shop {
    record Item(String product, int count, long cents) {}

    record Order(String customer, List<Item> items) {}

    interface Discount {
        long cents(Order order, Item item);
    }

    record Bulk(int from) implements Discount {
        public long cents(Order order, Item item) {
            return item.count() >= from ? item.cents() : 0;
        }
    }

    record Sale(String prefix) implements Discount {
        public long cents(Order order, Item item) {
            return item.product().startsWith(prefix) ? item.cents() / 10 : 0;
        }
    }

    record Bundle(String partner) implements Discount {
        public long cents(Order order, Item item) {
            return order.items().stream().anyMatch(other -> other.product().endsWith(partner)) ? 25 : 0;
        }
    }

    static final List<Discount> DISCOUNTS = List.of(new Bulk(6), new Sale("tea"), new Bundle("-7"), new Sale("jam"));
    static final List<String> KINDS = List.of("tea", "jam", "rice", "soap", "lamp");
    static final Pattern ITEM = Pattern.compile("(\\d+) x ([a-z]+-\\d+) at (\\d+)");
    static final Map<String, Long> sold = new ConcurrentHashMap<>();

    static String write(Random random) {
        var line = new StringBuilder("customer ").append(random.nextInt(60)).append(':');
        for (int left = random.nextInt(8); left >= 0; left--) {
            String product = KINDS.get(random.nextInt(KINDS.size())) + "-" + random.nextInt(400);
            line.append(' ').append(1 + random.nextInt(9)).append(" x ").append(product);
            line.append(" at ").append(100 + random.nextInt(5000)).append(';');
        }
        return line.toString();
    }

    static Order parse(String line) {
        String[] parts = line.split(":");
        var items = new ArrayList<Item>();
        for (var match = ITEM.matcher(parts[1]); match.find(); ) {
            items.add(new Item(match.group(2), Integer.parseInt(match.group(1)), Long.parseLong(match.group(3))));
        }
        items.sort(Comparator.comparing(Item::product));
        return new Order(parts[0], items);
    }

    static long price(Order order) {
        long total = 0;
        for (Item item : order.items()) {
            total += item.count() * item.cents();
            for (Discount discount : DISCOUNTS) {
                total -= discount.cents(order, item);
            }
            sold.merge(item.product(), (long) item.count(), Long::sum);
        }
        return total;
    }

    static String bestCustomers(int batch) {
        var random = new Random(batch);
        var orders = new ArrayList<Order>();
        for (int index = 0; index < 500; index++) {
            orders.add(parse(write(random)));
        }
        var totals = orders.stream()
                .collect(Collectors.groupingBy(Order::customer, TreeMap::new, Collectors.summingLong(Shop::price)));
        return totals.entrySet().stream()
                .sorted(Map.Entry.<String, Long>comparingByValue().reversed())
                .limit(10)
                .map(entry -> String.format("%s owes %d", entry.getKey(), entry.getValue()))
                .collect(Collectors.joining("\n"));
    }

    public static void main(String[] arguments) throws Exception {
        var batches = new ArrayList<Callable<String>>();
        for (int index = 0; index < Integer.parseInt(arguments[0]); index++) {
            int batch = index;
            batches.add(() -> bestCustomers(batch));
        }
        var pool = Executors.newFixedThreadPool(3);
        int hash = 0;
        for (var report : pool.invokeAll(batches)) {
            hash = 31 * hash + report.get().hashCode();
        }
        pool.shutdown();
        System.out.println(hash + " " + sold.hashCode());
    }
}
