package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;

/** A call on a thread of its own. */
final class Caller<T> {
  private final FutureTask<T> task;
  private final Thread thread;

  Caller(Callable<T> call) {
    task = new FutureTask<>(call);
    thread = new Thread(task);
    thread.setDaemon(true);
    thread.start();
  }

  static void awaitWaiters(FakeLocks locks, String key, int count) throws InterruptedException {
    while (locks.status(key).waiters() != count) {
      Thread.sleep(1);
    }
  }

  void interrupt() {
    thread.interrupt();
  }

  boolean isDone() {
    return task.isDone();
  }

  T result() throws InterruptedException, ExecutionException {
    return task.get();
  }

  Throwable failure() {
    return assertThrows(ExecutionException.class, task::get).getCause();
  }
}
