package io.github.lockfs;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;

/**
 * Repeats a member's request, on a thread of its own. The same request registers the member, renews
 * it, and brings it back after an outage.
 */
final class Renewal implements Registration {
  static final Duration DEFAULT_TTL = Duration.ofSeconds(10);

  private static final Duration MAX_PAUSE = Duration.ofSeconds(1);
  private static final Duration MAX_LEAVE_TIME = Duration.ofSeconds(2);

  private final Member member;
  private final Duration ttl;
  private final HealthCheck healthCheck; // null if there is no check
  private final Wakeup wakeup = new Wakeup();
  private final CompletableFuture<Void> hasLeft = new CompletableFuture<>();

  private volatile Optional<LockException> checkFailure; // null until the check's first result
  private volatile Optional<LockException> error;
  private volatile boolean isClosed;

  private Renewal(Member member, Duration ttl, Callable<Boolean> check) {
    this.member = member;
    this.ttl = ttl;
    this.error = Optional.of(new LockException(member.path() + ": it is not registered yet"));
    if (check == null) {
      this.healthCheck = null;
      this.checkFailure = Optional.empty();
    } else {
      this.healthCheck = new HealthCheck(member.path(), check, ttl, this::noteCheck);
    }
  }

  /** The check may be null. This method does not block. */
  static Registration start(Member member, Duration ttl, Callable<Boolean> check) {
    Renewal renewal = new Renewal(member, ttl, check);
    Threads.startUninterruptible("lockfs-member", renewal::run);
    try {
      if (check != null) {
        renewal.healthCheck.start();
      }
      return renewal;
    } catch (OutOfMemoryError e) {
      renewal.close();
      throw e;
    }
  }

  /** Returns the time between two checks that pass. */
  static Duration interval(Duration ttl) {
    return ttl.dividedBy(4);
  }

  /** Returns the time between two requests, or two checks that fail, so that a return is quick. */
  static Duration shortInterval(Duration ttl) {
    return Collections.min(List.of(interval(ttl), MAX_PAUSE));
  }

  @Override
  public Optional<LockException> error() {
    if (isClosed) {
      return Optional.of(new LockException(member.path() + ": the registration is closed"));
    }
    return error;
  }

  @Override
  public void close() {
    isClosed = true;
    wakeup.signal();
    if (healthCheck != null) {
      healthCheck.stop();
    }
    Waits.awaitUninterruptibly(hasLeft, MAX_LEAVE_TIME.toNanos());
  }

  @Override
  public String toString() {
    return "Registration[" + member.path() + "]";
  }

  private void noteCheck(Optional<LockException> failure) {
    checkFailure = failure;
    wakeup.signal();
  }

  private void run() {
    try {
      while (!isClosed) {
        Optional<LockException> failure = checkFailure;
        wakeup.await(failure == null ? MAX_PAUSE : renew(failure));
      }
    } finally {
      member.leave();
      hasLeft.complete(null);
    }
  }

  /** Returns the time until the next request. */
  private Duration renew(Optional<LockException> checkResult) {
    Optional<LockException> refusal = sendRequest(checkResult.isEmpty());
    setError(checkResult.or(() -> refusal));
    if (checkResult.isEmpty() && refusal.isPresent()) {
      return Collections.min(List.of(interval(ttl), Threads.OUTAGE_PAUSE));
    }
    return shortInterval(ttl);
  }

  private Optional<LockException> sendRequest(boolean isHealthy) {
    try {
      member.renew(isHealthy, ttl);
      return Optional.empty();
    } catch (LockException e) {
      return Optional.of(e);
    } catch (RuntimeException | OutOfMemoryError e) {
      return Optional.of(Failures.ofRequest(member.path(), e));
    }
  }

  private void setError(Optional<LockException> newError) {
    boolean isNews = !newError.map(Exception::getMessage).equals(error.map(Exception::getMessage));
    error = newError;
    if (!isNews || isClosed || newError.isEmpty() || Failures.isJvmExhausted(newError.get())) {
      return;
    }
    String message = "lockfs: cannot list a member; trying again: " + newError.get().getMessage();
    System.getLogger(Locks.class.getPackageName()).log(Level.WARNING, message);
  }
}
