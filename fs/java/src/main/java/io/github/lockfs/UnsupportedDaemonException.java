package io.github.lockfs;

/** This host's daemon is older than version 0.13, or its cluster is below format level 6. */
public final class UnsupportedDaemonException extends LockException {
  private static final long serialVersionUID = 1;

  /**
   * Creates an exception without a cause.
   *
   * @param message what went wrong, and what to do
   */
  public UnsupportedDaemonException(String message) {
    super(message);
  }

  /**
   * Creates an exception.
   *
   * @param message what went wrong, and what to do
   * @param cause the underlying failure, or null
   */
  public UnsupportedDaemonException(String message, Throwable cause) {
    super(message, cause);
  }
}
