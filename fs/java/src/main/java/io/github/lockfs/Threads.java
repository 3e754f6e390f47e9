package io.github.lockfs;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;

/**
 * The package's threads. They are daemon threads, and end when they are idle.
 *
 * <p>No system call runs on a caller's thread. It would block for as long as the daemon is frozen,
 * and keep a virtual thread's carrier meanwhile. An interrupt would also close the channel's file,
 * and so release all locks.
 */
final class Threads {
  /** The time between two attempts during an outage. */
  static final Duration OUTAGE_PAUSE = Duration.ofMillis(200);

  private static final long IDLE_SECONDS = 5;

  // A thread would otherwise join the group of the caller that happens to start it. An interrupt of
  // that group would then close the FileChannel in which it waits. Callbacks have another group,
  // because the application's threads that they start inherit it.
  private static final ThreadGroup OWN_GROUP = newTopLevelGroup("lockfs");
  private static final ThreadGroup CALLBACK_GROUP = newTopLevelGroup("lockfs-callbacks");

  /** Runs the application's code, which may block, so no task waits for another. */
  static final Executor CALLBACKS =
      new ThreadPoolExecutor(
          0,
          Integer.MAX_VALUE,
          IDLE_SECONDS,
          SECONDS,
          new SynchronousQueue<>(),
          inGroup(CALLBACK_GROUP, "lockfs-callback"));

  private static final ScheduledThreadPoolExecutor TIMER =
      new ScheduledThreadPoolExecutor(1, inGroup(OWN_GROUP, "lockfs-timer"));

  static {
    TIMER.setRemoveOnCancelPolicy(true);
    TIMER.setKeepAliveTime(IDLE_SECONDS, SECONDS);
    TIMER.allowCoreThreadTimeOut(true);
  }

  private Threads() {}

  /** Starts a thread that ignores interrupts, which would close the FileChannel that it uses. */
  static void startUninterruptible(String name, Runnable task) {
    Thread thread =
        new Thread(OWN_GROUP, task, name, 0, false) {
          @Override
          public void interrupt() {}
        };
    detachFromCaller(thread).start();
  }

  static Executor newPool(String name, int size) {
    ThreadFactory threads = inGroup(OWN_GROUP, name);
    ThreadPoolExecutor pool =
        new ThreadPoolExecutor(
            size, size, IDLE_SECONDS, SECONDS, new LinkedBlockingQueue<>(), threads);
    pool.allowCoreThreadTimeOut(true);
    return pool;
  }

  /** Runs a task later. It must not block, because all timers share a thread. */
  static Future<?> schedule(Duration delay, Runnable task) {
    return TIMER.schedule(task, delay.toNanos(), NANOSECONDS);
  }

  /**
   * Returns a future for the result of another, or for the fallback if that fails or is late.
   * CompletableFuture's own timer will not do, because the application's callbacks can block it.
   */
  static <T> CompletableFuture<T> within(Duration limit, CompletableFuture<T> future, T fallback) {
    CompletableFuture<T> limited = future.exceptionally(failure -> fallback);
    if (!limited.isDone()) {
      Future<?> timer = schedule(limit, () -> limited.complete(fallback));
      limited.thenRun(() -> timer.cancel(false));
    }
    return limited;
  }

  /** Runs file calls on a pool. Whatever goes wrong, even with its thread, fails the future. */
  static <T> CompletableFuture<T> call(Executor pool, FileCall<T> call) {
    CompletableFuture<T> result = new CompletableFuture<>();
    try {
      pool.execute(() -> complete(result, call));
    } catch (RuntimeException | OutOfMemoryError e) {
      result.completeExceptionally(e);
    }
    return result;
  }

  static void throwIfInterrupted() throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
  }

  private static ThreadFactory inGroup(ThreadGroup group, String name) {
    return task -> detachFromCaller(new Thread(group, task, name, 0, false));
  }

  /** The thread outlives the caller that happens to start it, so it inherits nothing of value. */
  private static Thread detachFromCaller(Thread thread) {
    thread.setContextClassLoader(Threads.class.getClassLoader());
    thread.setDaemon(true);
    return thread;
  }

  private static ThreadGroup newTopLevelGroup(String name) {
    ThreadGroup root = Thread.currentThread().getThreadGroup();
    while (root.getParent() != null) {
      root = root.getParent();
    }
    return new ThreadGroup(root, name);
  }

  private static <T> void complete(CompletableFuture<T> result, FileCall<T> call) {
    if (result.isDone()) {
      return; // It was queued, but has failed because no thread could start.
    }
    try {
      result.complete(call.call());
    } catch (Throwable failure) {
      result.completeExceptionally(failure);
    }
  }

  interface FileCall<T> {
    T call() throws IOException;
  }
}
