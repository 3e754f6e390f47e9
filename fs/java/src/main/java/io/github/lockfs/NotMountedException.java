package io.github.lockfs;

/** The directory is not on a lockfs mount with the lock view, as while the daemon restarts. */
public final class NotMountedException extends LockException {
  private static final long serialVersionUID = 1;

  /**
   * Creates an exception without a cause.
   *
   * @param message what went wrong, and what to do
   */
  public NotMountedException(String message) {
    super(message);
  }

  /**
   * Creates an exception.
   *
   * @param message what went wrong, and what to do
   * @param cause the underlying failure, or null
   */
  public NotMountedException(String message, Throwable cause) {
    super(message, cause);
  }
}
