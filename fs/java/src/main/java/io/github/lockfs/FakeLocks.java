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
 * shared locks, values, leaders, members and followers work as on a mount, in real time. There are
 * no outages, and a lock's value has no size limit.
 *
 * <pre>{@code
 * FakeLocks orders = new FakeLocks();
 * HeldLock lock = orders.tryLock("1234").orElseThrow();
 * orders.revoke("1234");
 * assertThrows(LockLostException.class, lock::close);
 * }</pre>
 */
public final class FakeLocks extends AbstractLocks implements Locks {
  private static final String HOST = "localhost";
  private static final long PID = ProcessHandle.current().pid();

  private final boolean keepsValues;

  /** Its monitor guards all state of the keys and their requests. */
  private final Map<String, Key> keys = new HashMap<>();

  private final FakeListing values = new FakeListing();
  private final FakeListing members = new FakeListing();
  private final FakeListing leaders = new FakeListing();

  private long lastToken;

  /** Creates a stand-in for {@link Locks#in}. */
  public FakeLocks() {
    this(false);
  }

  private FakeLocks(boolean keepsValues) {
    this.keepsValues = keepsValues;
  }

  /**
   * Creates a stand-in for {@link Locks#keepingValues}.
   *
   * @return an empty directory whose keys stay, even without a value
   */
  public static FakeLocks keepingValues() {
    return new FakeLocks(true);
  }

  /**
   * Makes the holders of a key lose their locks, if there are any. The loss of an exclusive lock
   * marks the value invalid. Unlike on a mount, the next holder starts without waiting for them.
   * A member is removed until its next renewal.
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
      if (state != null && state.member != null) {
        state.member.leave();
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

  @Override
  Publisher follow(Subject subject, String name) {
    return switch (subject) {
      case VALUES -> values.publisher;
      case MEMBERS -> members.publisher;
      case LEADER -> leaders.publisher;
    };
  }

  @Override
  Member newMember(String name, byte[] value) {
    return new FakeMember(name, value);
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

  private static String describeHolder(String mode) {
    return "it is held in " + mode + " by " + HOST + ":" + PID + "/java";
  }

  /** A key's holders, its waiters in the order of their arrival, and its value. */
  private final class Key {
    private final String name;
    private final List<FakeGrant> holders = new ArrayList<>();
    private final Deque<Waiter> waiters = new ArrayDeque<>();
    private byte[] value = new byte[0];
    private boolean isValid = keepsValues;
    private FakeMember member; // null unless one holds the name

    Key(String name) {
      this.name = name;
    }

    boolean admits(FakeGrant grant) {
      return member == null && holders.stream().noneMatch(grant::conflictsWith);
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
      updateListings();
      if (!keepsValues && holders.isEmpty() && value.length == 0) {
        keys.remove(name, this);
      }
      winners.forEach(winner -> winner.result.complete(winner.grant));
    }

    void updateListings() {
      Holder leader = null;
      if (!holders.isEmpty() && !holders.get(0).isShared()) {
        FakeGrant holder = holders.get(0);
        leader = new Holder(holder.hasSetValue ? value : new byte[0], HOST, PID, holder.token());
      }
      leaders.set(name, leader);
      values.set(name, value.length == 0 ? null : Holder.ofValue(value));
      if (member != null) {
        members.set(name, new Holder(value, HOST, PID, member.token));
      } else {
        members.set(name, leader != null && leader.value().length > 0 ? leader : null);
      }
    }

    List<String> describeObstacles(FakeGrant grant) {
      if (member != null) {
        return List.of(describeHolder("EX"));
      }
      return holders.stream().filter(grant::conflictsWith).map(FakeGrant::describe).toList();
    }
  }

  private final class FakeMember implements Member {
    private final String name;
    private final byte[] value;
    private long token;

    FakeMember(String name, byte[] value) {
      this.name = name;
      this.value = value;
    }

    @Override
    public String path() {
      return name;
    }

    /** Ignores the TTL, because the stand-in cannot outlast a stop of its own process. */
    @Override
    public void renew(boolean isHealthy, Duration ttl) {
      if (!isHealthy) {
        leave();
        return;
      }
      synchronized (keys) {
        Key key = keys.computeIfAbsent(name, Key::new);
        if (key.member == this) {
          return;
        } else if (key.member != null || !key.holders.isEmpty()) {
          throw Failures.ofMember(name, Errno.EBUSY.exception());
        } else if (key.value.length > 0) {
          throw Failures.ofMember(name, Errno.EEXIST.exception());
        }
        lastToken++;
        token = lastToken;
        key.member = this;
        key.value = value;
        key.update();
      }
    }

    @Override
    public void leave() {
      synchronized (keys) {
        Key key = keys.get(name);
        if (key != null && key.member == this) {
          key.member = null;
          key.value = new byte[0];
          key.isValid = false;
          key.update();
        }
      }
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
        List<String> obstacles = key.describeObstacles(grant);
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

    private boolean hasSetValue;
    private boolean hasTermValue;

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
      return describeHolder(isShared() ? "PR" : "EX");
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
            hasTermValue = request.isLeader() && !keepsValues && value.length > 0;
            hasSetValue = true;
            key.updateListings();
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
          if (hasTermValue) {
            key.value = new byte[0];
          }
          if (hasTermValue || isMarkDue()) {
            key.isValid = false;
          }
          key.update();
        }
      }
      return CompletableFuture.completedFuture(null);
    }

    private void expire(long count) {
      if (count == ttlCount) {
        noteFailedWork();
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
