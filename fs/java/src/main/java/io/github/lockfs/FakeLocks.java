package io.github.lockfs;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/**
 * A stand-in for {@link Locks} in unit tests. It needs no mount, and runs on any operating system.
 *
 * <p>Each instance is one directory, and excludes only the callers that share it. Timeouts, TTLs,
 * shared locks, values and leaders work as on a mount, in real time. Values have no size limit.
 *
 * <pre>{@code
 * FakeLocks orders = new FakeLocks();
 * HeldLock lock = orders.tryLock("1234").orElseThrow();
 * orders.revoke("1234");
 * assertThrows(LockLostException.class, lock::close);
 * }</pre>
 */
public final class FakeLocks extends AbstractLocks implements Locks {
  private final boolean keepsValues;

  /** Its monitor guards all state of the keys and their requests. */
  private final Map<String, Key> keys = new HashMap<>();

  private long lastToken;

  /** Creates a stand-in for {@link Locks#in}, where a value is deleted with its key's last lock. */
  public FakeLocks() {
    this(false);
  }

  private FakeLocks(boolean keepsValues) {
    this.keepsValues = keepsValues;
  }

  /**
   * Creates a stand-in for {@link Locks#keepingValues}.
   *
   * @return an empty directory whose keys keep their values
   */
  public static FakeLocks keepingValues() {
    return new FakeLocks(true);
  }

  /**
   * Makes the holders of a key lose their locks, if there are any. The loss of an exclusive lock
   * marks the value invalid. Unlike on a mount, the next holder starts without waiting for them.
   *
   * @param key the key to revoke
   */
  public void revoke(String key) {
    String name = Keys.name(key);
    synchronized (keys) {
      Key state = keys.get(name);
      for (FakeGrant holder : state == null ? List.<FakeGrant>of() : List.copyOf(state.holders)) {
        if (!holder.isShared()) {
          state.isValid = false;
        }
        holder.lose("it was revoked");
      }
    }
  }

  @Override
  public String toString() {
    return "FakeLocks";
  }

  @Override
  Object scope() {
    return this;
  }

  @Override
  Acquisition start(Request request) {
    boolean isTryLock = request.options().isTryLock();
    synchronized (keys) {
      Key key = keys.computeIfAbsent(request.name(), Key::new);
      Waiter waiter = new Waiter(new FakeGrant(key, request));
      if (isTryLock && !(key.waiters.isEmpty() && key.admits(waiter.grant))) {
        waiter.result.completeExceptionally(Failures.ofRequest(key.name, Errno.EAGAIN.exception()));
        return waiter;
      }
      key.waiters.add(waiter);
      key.update();
      if (!waiter.result.isDone()) {
        request.options().timeout().ifPresent(waiter::startTimer);
      }
      return waiter;
    }
  }

  /** Describes a key for the project's own tests. */
  Status status(String key) {
    synchronized (keys) {
      Key state = keys.getOrDefault(Keys.name(key), new Key(""));
      List<Long> tokens = state.holders.stream().map(Grant::token).toList();
      return new Status(tokens, state.waiters.size(), state.value.clone());
    }
  }

  /** The token of a shared holder is 0. */
  record Status(List<Long> holderTokens, int waiters, byte[] value) {}

  /** A key's holders, its waiters in the order of their arrival, and its value. */
  private final class Key {
    private final String name;
    private final List<FakeGrant> holders = new ArrayList<>();
    private final Deque<Waiter> waiters = new ArrayDeque<>();
    private byte[] value = new byte[0];
    private boolean isValid = true;

    Key(String name) {
      this.name = name;
    }

    boolean admits(FakeGrant grant) {
      return holders.stream().noneMatch(grant::conflictsWith);
    }

    /** Follows each change of the holders or the waiters. */
    void update() {
      List<Waiter> winners = new ArrayList<>();
      while (!waiters.isEmpty() && admits(waiters.peek().grant)) {
        Waiter winner = waiters.remove();
        winner.grant.start();
        winners.add(winner);
      }
      for (FakeGrant holder : holders) {
        if (waiters.stream().anyMatch(waiter -> waiter.grant.conflictsWith(holder))) {
          holder.noteWanted();
        }
      }
      if (!keepsValues && holders.isEmpty()) {
        keys.remove(name, this);
      }
      winners.forEach(winner -> winner.result.complete(winner.grant));
    }
  }

  private final class Waiter extends Acquisition {
    private final FakeGrant grant;

    Waiter(FakeGrant grant) {
      this.grant = grant;
    }

    void startTimer(Duration timeout) {
      Future<?> timer = Threads.schedule(timeout, this::timeOut);
      result.whenComplete((lock, failure) -> timer.cancel(false));
    }

    @Override
    CompletableFuture<Void> withdraw() {
      synchronized (keys) {
        if (grant.key.waiters.remove(this)) {
          result.cancel(false);
          grant.key.update();
        }
        return grant.release();
      }
    }

    private void timeOut() {
      synchronized (keys) {
        Key key = grant.key;
        if (!key.waiters.remove(this)) {
          return;
        }
        List<String> obstacles =
            key.holders.stream().filter(grant::conflictsWith).map(FakeGrant::describe).toList();
        key.update();
        result.completeExceptionally(
            Obstacles.timeout(
                key.name, obstacles.isEmpty() ? List.of(Obstacles.OTHER_WAITERS) : obstacles));
      }
    }
  }

  private final class FakeGrant extends Grant {
    private final Key key;

    /** Counts the renewals, so that a timer that has been replaced does nothing. */
    private long ttlCount;

    private Future<?> expiry = CompletableFuture.completedFuture(null);

    FakeGrant(Key key, Request request) {
      super(key.name, request);
      this.key = key;
    }

    boolean isShared() {
      return request.options().isShared();
    }

    boolean conflictsWith(FakeGrant other) {
      return !(isShared() && other.isShared());
    }

    String describe() {
      String process = "localhost:" + ProcessHandle.current().pid() + "/java";
      return "it is held in " + (isShared() ? "PR" : "EX") + " by " + process;
    }

    void start() {
      lastToken++;
      key.holders.add(this);
      noteGrant(lastToken, key.value, key.isValid);
      request.options().ttl().ifPresent(this::restartTtl);
    }

    void lose(String cause) {
      noteLoss(cause);
      release();
    }

    @Override
    CompletableFuture<Void> commit(byte[] value) {
      return ifHeld(
          () -> {
            key.value = value;
            key.isValid = true;
          });
    }

    @Override
    CompletableFuture<Void> restartTtl(Duration ttl) {
      return ifHeld(
          () -> {
            ttlCount++;
            long count = ttlCount;
            expiry.cancel(false);
            expiry = Threads.schedule(ttl, () -> ifHeld(() -> expire(count)));
          });
    }

    @Override
    CompletableFuture<Void> release() {
      synchronized (keys) {
        if (key.holders.remove(this)) {
          expiry.cancel(false);
          key.update();
        }
      }
      return CompletableFuture.completedFuture(null);
    }

    private void expire(long count) {
      if (count == ttlCount) {
        lose("its TTL expired");
      }
    }

    private CompletableFuture<Void> ifHeld(Runnable change) {
      synchronized (keys) {
        if (!key.holders.contains(this)) {
          return CompletableFuture.failedFuture(Errno.EIO.exception());
        }
        change.run();
        return CompletableFuture.completedFuture(null);
      }
    }
  }
}
