package io.github.lockfs;

import java.time.Duration;
import java.util.Objects;
import java.util.Optional;

/**
 * The immutable options of a request, as in {@code Options.DEFAULT.withTimeout(t).asShared()}.
 */
public final class Options {
  /**
   * Requests an exclusive lock without a TTL, waits for as long as it takes, and marks the value
   * invalid unless the holder ends normally.
   */
  public static final Options DEFAULT = new Options(null, false, null, true);

  private static final Duration MIN_TTL = Duration.ofMillis(1);
  private static final Duration MAX_DURATION = Duration.ofDays(3650); // the daemon's limit

  private final Duration timeout;
  private final boolean isShared;
  private final Duration ttl;
  private final boolean invalidatesOnError;

  private Options(Duration timeout, boolean isShared, Duration ttl, boolean invalidatesOnError) {
    this.timeout = timeout;
    this.isShared = isShared;
    this.ttl = ttl;
    this.invalidatesOnError = invalidatesOnError;
  }

  /**
   * Limits the wait. Zero makes the request a try-lock, which fails with {@link LockBusyException}
   * if it would have to wait. More than ten years count as no limit.
   *
   * @param timeout how long to wait for the lock
   * @return a copy with that timeout
   * @throws IllegalArgumentException if the timeout is negative
   */
  public Options withTimeout(Duration timeout) {
    if (timeout.isNegative()) {
      throw new IllegalArgumentException("the timeout must be zero or more, not " + timeout);
    }
    boolean isUnlimited = timeout.compareTo(MAX_DURATION) > 0;
    return new Options(isUnlimited ? null : timeout, isShared, ttl, invalidatesOnError);
  }

  /**
   * Makes the lock expire unless it is {@linkplain HeldLock#renew() renewed}. You need that only
   * against a holder that hangs, because a process's locks are released when it exits.
   *
   * @param ttl how long the lock lasts after its grant
   * @return a copy with that TTL
   * @throws IllegalArgumentException unless the TTL is between a millisecond and ten years
   */
  public Options withTtl(Duration ttl) {
    checkTtl(ttl);
    return new Options(timeout, isShared, ttl, invalidatesOnError);
  }

  /**
   * Requests a shared lock, which excludes only exclusive ones. It can read the value, but cannot
   * set it, and has no fencing token.
   *
   * @return a copy for a shared lock
   */
  public Options asShared() {
    return new Options(timeout, true, ttl, invalidatesOnError);
  }

  /**
   * Sets whether an exception or an expired TTL marks the value {@linkplain HeldLock#isValid
   * invalid}, as it does by default. Either way, the value is marked if an exclusive holder is
   * killed or revoked, or its JVM exits before the lock is closed.
   *
   * @param invalidates false if a holder that fails leaves nothing half done
   * @return a copy with that setting
   */
  public Options withInvalidateOnError(boolean invalidates) {
    return new Options(timeout, isShared, ttl, invalidates);
  }

  /**
   * Returns the limit of the wait.
   *
   * @return the timeout, or nothing if there is no limit
   */
  public Optional<Duration> timeout() {
    return Optional.ofNullable(timeout);
  }

  /**
   * Returns how long the lock lasts without a renewal.
   *
   * @return the TTL, or nothing if the lock does not expire
   */
  public Optional<Duration> ttl() {
    return Optional.ofNullable(ttl);
  }

  /**
   * Tells the lock's mode.
   *
   * @return true for a shared lock, and false for an exclusive one
   */
  public boolean isShared() {
    return isShared;
  }

  /**
   * Tells whether an exception or an expired TTL marks the value invalid.
   *
   * @return the setting of {@link #withInvalidateOnError}
   */
  public boolean invalidatesOnError() {
    return invalidatesOnError;
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Options that
        && Objects.equals(timeout, that.timeout)
        && isShared == that.isShared
        && Objects.equals(ttl, that.ttl)
        && invalidatesOnError == that.invalidatesOnError;
  }

  @Override
  public int hashCode() {
    return Objects.hash(timeout, isShared, ttl, invalidatesOnError);
  }

  @Override
  public String toString() {
    String wait = Objects.toString(timeout, "none");
    return "Options[timeout=%s, shared=%s, ttl=%s, invalidateOnError=%s]"
        .formatted(wait, isShared, Objects.toString(ttl, "none"), invalidatesOnError);
  }

  boolean isTryLock() {
    return Duration.ZERO.equals(timeout);
  }

  static void checkTtl(Duration ttl) {
    if (ttl.compareTo(MIN_TTL) < 0 || ttl.compareTo(MAX_DURATION) > 0) {
      throw new IllegalArgumentException("the TTL must be from 1 ms to 10 years, not " + ttl);
    }
  }
}
