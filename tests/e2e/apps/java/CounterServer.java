import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.github.lockfs.DisconnectedException;
import io.github.lockfs.HeldLock;
import io.github.lockfs.LockLostException;
import io.github.lockfs.Locks;
import io.github.lockfs.NotMountedException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;

/**
 * An HTTP server that increments a shared counter for each request: CounterServer DIR. It prints
 * its port and the class of its threads. See java_server_test.go, which builds it against the jar.
 */
public final class CounterServer {
  private final Locks counters;

  private CounterServer(Path directory) {
    counters = Locks.keepingValues(directory);
  }

  public static void main(String[] args) throws Exception {
    InetSocketAddress anyPort = new InetSocketAddress(InetAddress.getLoopbackAddress(), 0);
    HttpServer server = HttpServer.create(anyPort, 256);
    server.createContext("/", new CounterServer(Path.of(args[0]))::handle);
    Executor threads = newThreadPerRequest();
    server.setExecutor(threads);
    server.start();
    threads.execute(() -> System.out.println(
        server.getAddress().getPort() + " " + Thread.currentThread().getClass().getSimpleName()));
  }

  /** Virtual threads need Java 21, and this file must also compile on 17. */
  private static Executor newThreadPerRequest() throws ReflectiveOperationException {
    if (Runtime.version().feature() < 21) {
      return Executors.newCachedThreadPool();
    }
    return (Executor) Executors.class.getMethod("newVirtualThreadPerTaskExecutor").invoke(null);
  }

  private void handle(HttpExchange exchange) throws IOException {
    try {
      respond(exchange, 200, Long.toString(increment()));
    } catch (DisconnectedException | NotMountedException e) {
      respond(exchange, 503, e.getMessage());
    } catch (LockLostException e) {
      respond(exchange, 409, e.getMessage()); // The increment may have been committed.
    } catch (InterruptedException | RuntimeException e) {
      respond(exchange, 500, e.toString());
    }
  }

  private long increment() throws InterruptedException {
    try (HeldLock lock = counters.lock("visits", Duration.ofMinutes(1))) {
      long count = Long.parseLong("0" + new String(lock.value(), UTF_8)) + 1;
      lock.setValue(Long.toString(count).getBytes(UTF_8));
      return count;
    }
  }

  private static void respond(HttpExchange exchange, int status, String text) throws IOException {
    try (exchange) {
      byte[] body = text.getBytes(UTF_8);
      exchange.sendResponseHeaders(status, body.length);
      exchange.getResponseBody().write(body);
    }
  }
}
