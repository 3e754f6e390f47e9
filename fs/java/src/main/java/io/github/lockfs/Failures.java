package io.github.lockfs;

import java.io.IOException;
import java.nio.file.AccessDeniedException;

/** Turns the failures of system calls into exceptions that say what to do. */
final class Failures {
  private static final String NO_MOUNT =
      "not on a lockfs mount with the lock view; check the path, and that the daemon is running";

  private Failures() {}

  /** Explains why a directory could not be prepared. */
  static LockException ofDirectory(String path, Throwable wrapped) {
    Throwable cause = Errno.unwrap(wrapped);
    String at = path + ": ";
    if (cause instanceof UnsupportedDaemonException) {
      return new UnsupportedDaemonException(at + cause.getMessage(), cause.getCause());
    }
    return switch (Errno.of(cause)) {
      case EOPNOTSUPP -> new NotMountedException(at + NO_MOUNT, cause);
      case EACCES, EPERM -> new LockException(
          at + "this user cannot create or write the directory; " + accessAdvice(cause), cause);
      default -> ofRequest(path, cause);
    };
  }

  /** Explains the failure of a request, or of a call on its lock. */
  static LockException ofRequest(String path, Throwable wrapped) {
    Throwable cause = Errno.unwrap(wrapped);
    String at = path + ": ";
    return switch (Errno.of(cause)) {
      case EAGAIN -> new LockBusyException(at + "the lock is busy; try later, or wait for it");
      case ENOENT, ESTALE -> new NotMountedException(at + NO_MOUNT, cause);
      case EIO -> new DisconnectedException(
          at + "this host cannot reach its cluster; see lockfs status, and try again", cause);
      case ENOTCONN, ECONNABORTED, ENXIO -> new DisconnectedException(
          at + "the lockfs daemon has exited; try again once it has restarted", cause);
      case ENOLCK -> new DisconnectedException(
          at + "the daemon is shutting down, or a lock limit was reached; see lockfs status",
          cause);
      case EACCES, EPERM -> new LockException(
          at + "this user cannot lock or create the key's file; " + accessAdvice(cause), cause);
      case EROFS -> new LockException(at + "the mount is read-only; use a writable one", cause);
      case EFBIG -> new LockException(
          at + "the value is too large; store less, or raise the setting max-value", cause);
      case ENOSPC, EDQUOT -> new LockException(
          at + "there is no space left; compare the use with the limits in lockfs status", cause);
      case ENOMEM -> new LockException(
          at + "this user has used up their share of the daemon's memory; make fewer requests at"
              + " a time, or raise the setting max-user-client-memory",
          cause);
      case EMFILE, ENFILE -> new LockException(at + "too many open files; raise ulimit -n", cause);
      case ENOTDIR, EISDIR, ENAMETOOLONG -> new LockException(
          at + "the path cannot be used (" + cause + "); give the keys a new directory", cause);
      default -> ofUnknownCause(at, cause);
    };
  }

  /** Explains why a directory cannot be followed. */
  static LockException ofFollower(String path, Throwable cause) {
    String at = path + ": ";
    return switch (Errno.of(cause)) {
      case EACCES, EPERM -> new LockException(
          at + "this user cannot list the directory; " + accessAdvice(cause), cause);
      case ENOTDIR -> new LockException(
          at + "not a directory; a file is in the place of the directory or of a parent", cause);
      case EFBIG -> new LockException(
          at + "the names and values in the directory exceed 16 MiB; spread its keys over several"
              + " directories",
          cause);
      default -> ofDirectory(path, cause);
    };
  }

  /** Explains why a member's request has failed. */
  static LockException ofMember(String path, Throwable cause) {
    String at = path + ": ";
    return switch (Errno.of(cause)) {
      case EBUSY -> new LockBusyException(at + "the name is taken or locked; see lockfs why");
      case EEXIST -> new LockException(
          at + "the name has a stored value, which registering would erase; use another key",
          cause);
      case ENOENT, ESTALE -> new LockException(at + "the directory has been removed", cause);
      default -> ofRequest(path, cause);
    };
  }

  /**
   * Explains ENOLCK.
   *
   * @param isDraining null if the daemon does not tell
   */
  static LockException ofRefusal(String path, Boolean isDraining, Throwable refusal) {
    if (isDraining == null) {
      return ofRequest(path, refusal);
    }
    String problem =
        isDraining
            ? "the daemon is shutting down; try again once it has restarted"
            : "a lock limit was reached (see lockfs status),"
                + " or the file's fence cannot be enforced";
    return new DisconnectedException(path + ": " + problem, Errno.unwrap(refusal));
  }

  static boolean isOutage(LockException failure) {
    return failure instanceof DisconnectedException || failure instanceof NotMountedException;
  }

  static boolean isAtLimit(LockException failure) {
    Errno errno = Errno.of(failure.getCause());
    return errno == Errno.ENOMEM || errno == Errno.ENOSPC || errno == Errno.EDQUOT;
  }

  /**
   * Tells whether descriptors or threads have run out. That gets no warning, because the JDK's
   * logger opens files at its first use, and stays broken if it cannot.
   */
  static boolean isJvmExhausted(LockException failure) {
    Throwable cause = failure.getCause();
    Errno errno = Errno.of(cause);
    return errno == Errno.EMFILE || errno == Errno.ENFILE || cause instanceof OutOfMemoryError;
  }

  /** An error whose text is not recognized may well be an outage, which a leader must outlast. */
  private static LockException ofUnknownCause(String at, Throwable cause) {
    String message = at + "the call failed (" + cause + "); see lockfs status and the daemon's log";
    boolean mayBeOutage = cause instanceof IOException && Errno.of(cause) == Errno.OTHER;
    return mayBeOutage
        ? new DisconnectedException(message, cause)
        : new LockException(message, cause);
  }

  /** Uses what {@link Refusals#explain} has found out. */
  private static String accessAdvice(Throwable cause) {
    if (cause instanceof AccessDeniedException denial && denial.getReason() != null) {
      return denial.getReason();
    }
    return "give this user access with chown or chmod";
  }
}
