package io.github.lockfs;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.function.Consumer;

/** Sets up a directory and attaches it to its channel, once for all of its requests. */
final class Preparation {
  /** A server may have a directory for each tenant. Preparing one again only takes time. */
  private static final int MAX_REMEMBERED = 10_000;

  /** The daemon cannot tell when a symbolic link gets a new target. */
  private static final Duration MAX_LINK_AGE = Duration.ofSeconds(1);

  private static final Map<Path, Preparation> REMEMBERED = new ConcurrentHashMap<>();

  /** Until a directory is prepared, its mount is unknown, so all mounts share these threads. */
  private static final Executor POOL = Threads.newPool("lockfs-prepare", 16);

  private final Directory directory;
  private volatile Channel channel;
  private volatile Channel.Attachment attachment;
  private volatile Throwable failure;
  private volatile boolean hasLink;
  private volatile long attachedAt;

  /** The monitor guards it. A CompletableFuture would not keep the order of the requests. */
  private final Queue<Consumer<Preparation>> waiters = new ArrayDeque<>();

  /** Is set under the monitor, once no waiter is left. */
  private volatile boolean isDone;

  private Preparation(Directory directory) {
    this.directory = directory;
  }

  /** Runs an action, which must not block, once the directory's preparation has an outcome. */
  static void whenDone(Directory directory, Consumer<Preparation> action) {
    Preparation known = REMEMBERED.get(directory.path());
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
    Preparation chosen = REMEMBERED.computeIfAbsent(directory.path(), absent -> fresh);
    chosen.enqueue(action);
    if (chosen == fresh) {
      Threads.call(POOL, fresh::run).whenComplete((nothing, e) -> fresh.finish(e));
    }
  }

  /** Is null after a failure. */
  Channel.Attachment attachment() {
    return attachment;
  }

  /** Can be null after a failure. */
  Channel channel() {
    return channel;
  }

  /** Is null after a success. */
  Throwable failure() {
    return failure;
  }

  /** Makes the next request prepare the directory again. */
  void forget() {
    REMEMBERED.remove(directory.path(), this);
  }

  private boolean isOutdated() {
    return isDone && (failure != null || !channel.isCurrent(attachment) || hasOldLink());
  }

  private boolean hasOldLink() {
    return hasLink && System.nanoTime() - attachedAt > MAX_LINK_AGE.toNanos();
  }

  private Void run() throws IOException {
    try {
      directory.create();
      Path realPath = directory.path().toRealPath();
      channel = Channel.pin(realPath);
      try {
        directory.applySetting();
        attachment = channel.attach(realPath);
        hasLink = !realPath.equals(directory.path());
        attachedAt = System.nanoTime();
      } finally {
        channel.unpin();
      }
      return null;
    } catch (IOException e) {
      throw Refusals.explain(directory.path(), e);
    }
  }

  private void enqueue(Consumer<Preparation> action) {
    if (isDone || !addWaiter(action)) {
      action.accept(this);
    }
  }

  /** Returns false if it is too late. */
  private synchronized boolean addWaiter(Consumer<Preparation> action) {
    return !isDone && waiters.add(action);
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
