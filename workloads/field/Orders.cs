// Tasks on the thread pool add up orders, and catch the faults of those that lack a customer or a quantity.
// The argument is the number of rounds.
using System;
using System.Linq;
using System.Threading;
using System.Threading.Tasks;

record Order(string Customer, int Quantity);

static class Orders
{
    static int nullReferences, divisions;

    static int Price(Order order)
    {
        try { return order.Customer.Length * 1000 / order.Quantity; }
        catch (NullReferenceException) { Interlocked.Increment(ref nullReferences); }
        catch (DivideByZeroException) { Interlocked.Increment(ref divisions); }
        return 0;
    }

    static async Task<long> Clerk(int rounds)
    {
        long total = 0;
        for (int round = 0; round < rounds; round++)
        {
            total += Enumerable.Range(0, 20000).Select(n => new Order(n == 7 ? null : $"customer {n}", n)).Sum(Price);
            await Task.Yield();
        }
        return total;
    }

    static void Main(string[] words)
    {
        var clerks = Enumerable.Range(0, 3).Select(_ => Task.Run(() => Clerk(int.Parse(words[0])))).ToArray();
        long total = Task.WhenAll(clerks).Result.Sum();
        GC.Collect();
        Console.WriteLine($"total {total}, {nullReferences} null references, {divisions} divisions by zero");
    }
}
