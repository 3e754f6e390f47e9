package io.github.lockfs;

import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.function.Consumer;

/** Sets up a directory and finds its feed, once for all requests, until that feed ends. */
final class Preparation {
  /** A server may have a directory for each tenant. Preparing one again only takes time. */
  private static final int MAX_REMEMBERED = 10_000;

  private static final Map<Directory, Preparation> REMEMBERED = new ConcurrentHashMap<>();

  /** Until a directory is prepared, its mount is unknown, so all mounts share these threads. */
  private static final Executor POOL = Threads.newPool("lockfs-prepare", 16);

  private final Directory directory;
  private volatile Feed feed;
  private volatile Throwable failure;

  // The monitor guards these. A CompletableFuture would not keep the order of the requests.
  private final Queue<Consumer<Preparation>> waiters = new ArrayDeque<>();
  private boolean isDone;

  private Preparation(Directory directory) {
    this.directory = directory;
  }

  /** Runs an action, which must not block, once the directory's preparation has an outcome. */
  static void whenDone(Directory directory, Consumer<Preparation> action) {
    Preparation known = REMEMBERED.get(directory);
    if (known != null && known.isOutdated()) {
      known.forget();
    } else if (known != null) {
      known.enqueue(action);
      return;
    }
    if (REMEMBERED.size() >= MAX_REMEMBERED) {
      REMEMBERED.clear();
    }
    Preparation fresh = new Preparation(directory);
    Preparation chosen = REMEMBERED.computeIfAbsent(directory, absent -> fresh);
    chosen.enqueue(action);
    if (chosen == fresh) {
      Threads.call(POOL, fresh::run).whenComplete((nothing, e) -> fresh.finish(e));
    }
  }

  /** Is null only after a failure. */
  Feed feed() {
    return feed;
  }

  /** Is null after a success. */
  Throwable failure() {
    return failure;
  }

  /** Makes the next request prepare the directory again. */
  void forget() {
    REMEMBERED.remove(directory, this);
  }

  private synchronized boolean isOutdated() {
    return isDone && (failure != null || !feed.isCurrent());
  }

  private Void run() throws IOException {
    try {
      directory.create();
      feed = Feed.of(directory.path());
      directory.applySetting();
      return null;
    } catch (IOException e) {
      throw Refusals.explain(directory.path(), e);
    }
  }

  private void enqueue(Consumer<Preparation> action) {
    synchronized (this) {
      if (!isDone) {
        waiters.add(action);
        return;
      }
    }
    action.accept(this);
  }

  private void finish(Throwable outcome) {
    failure = outcome;
    if (outcome != null) {
      forget();
    }
    for (Consumer<Preparation> action = nextWaiter(); action != null; action = nextWaiter()) {
      action.accept(this);
    }
  }

  private synchronized Consumer<Preparation> nextWaiter() {
    isDone = waiters.isEmpty();
    return waiters.poll();
  }
}
