package io.github.lockfs;

/**
 * The timeout has expired, possibly because of a partition. The message usually names the holder
 * in the way.
 */
public final class LockTimeoutException extends LockException {
  private static final long serialVersionUID = 1;

  /**
   * Creates an exception without a cause.
   *
   * @param message what went wrong, and what to do
   */
  public LockTimeoutException(String message) {
    super(message);
  }

  /**
   * Creates an exception.
   *
   * @param message what went wrong, and what to do
   * @param cause the underlying failure, or null
   */
  public LockTimeoutException(String message, Throwable cause) {
    super(message, cause);
  }
}
