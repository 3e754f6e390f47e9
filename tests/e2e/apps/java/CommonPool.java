import io.github.lockfs.HeldLock;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.Lock;

/**
 * Calls from the threads of the common pool, as CompletableFuture.supplyAsync makes them:
 * CommonPool NAME DIR. It prints "ok" if the package copes. See java_traps_test.go.
 */
public final class CommonPool {
  private static final String KEY = "order";
  private static final int TASK_COUNT = 50;

  private final Locks locks;
  private final AtomicInteger holderCount = new AtomicInteger();

  private CommonPool(Path directory) {
    this.locks = Locks.in(directory);
  }

  public static void main(String[] args) throws Exception {
    CommonPool pool = new CommonPool(Path.of(args[1]));
    switch (args[0]) {
      case "held-lock" -> runTasks(pool::useHeldLock);
      case "jdk-lock" -> runTasks(pool::nestInJdkLock);
      default -> throw new IllegalArgumentException("unknown test " + args[0]);
    }
    System.out.println("ok");
  }

  /** A thread of the pool submits the tasks, so they are in its own queue when it waits. */
  private static void runTasks(Callable<Void> task) throws Exception {
    List<Future<Void>> results = new ArrayList<>();
    Callable<Void> submit = () -> {
      for (int i = 0; i < TASK_COUNT; i++) {
        results.add(callAsync(task));
      }
      return null;
    };
    Future<Void> submitted = callAsync(submit);
    Support.await("the tasks are submitted", submitted::isDone);
    Support.await("all tasks end", () -> results.stream().allMatch(Future::isDone));
    for (Future<Void> result : results) {
      result.get();
    }
  }

  private static Future<Void> callAsync(Callable<Void> task) {
    return CompletableFuture.supplyAsync(() -> {
      try {
        return task.call();
      } catch (Exception e) {
        throw new CompletionException(e);
      }
    });
  }

  private Void useHeldLock() throws InterruptedException {
    try (HeldLock lock = locks.lock(KEY, Options.DEFAULT.withTtl(Duration.ofHours(1)))) {
      lock.setValue(new byte[] {1});
      lock.renew();
    }
    return null;
  }

  private Void nestInJdkLock() throws InterruptedException {
    Lock lock = locks.asLock(KEY);
    lock.lock();
    try {
      Support.check(holderCount.incrementAndGet() == 1, "there is one holder at a time");
      locks.lock("another key", Options.DEFAULT).close();
      holderCount.decrementAndGet();
    } finally {
      lock.unlock();
    }
    return null;
  }
}
