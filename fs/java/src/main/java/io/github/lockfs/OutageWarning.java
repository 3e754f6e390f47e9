package io.github.lockfs;

import java.lang.System.Logger.Level;
import java.time.Duration;

/** Warns once if a call that retries through outages keeps finding no mount, or hits a limit. */
final class OutageWarning {
  /** Well above the time for which a restart or a crash leaves a host without its mount. */
  private static final Duration TIME_TO_WARN = Duration.ofSeconds(10);

  private static final String DEAD_MOUNT_ADVICE =
      "; if the daemon is running again, a container's volume still has the old mount: restart the"
          + " container, and use the mount point's parent as its volume; see lockfs help"
          + " containers";

  private final String verb;
  private long suspiciousFailures;
  private boolean hasWarned;

  /** The verb says what the caller is trying to do. */
  OutageWarning(String verb) {
    this.verb = verb;
  }

  /** Takes the failure of one attempt. The attempts are {@link Threads#OUTAGE_PAUSE} apart. */
  void note(LockException failure) {
    boolean isDeadMount = Errno.of(failure.getCause()) == Errno.ENOTCONN;
    boolean hasNoMount = failure instanceof NotMountedException || isDeadMount;
    suspiciousFailures = hasNoMount || Failures.isAtLimit(failure) ? suspiciousFailures + 1 : 0;
    if (hasWarned || suspiciousFailures <= TIME_TO_WARN.dividedBy(Threads.OUTAGE_PAUSE)) {
      return;
    }
    hasWarned = true;
    String advice = isDeadMount ? DEAD_MOUNT_ADVICE : "";
    String state = hasNoMount ? "still waiting for a mount" : "still unable to " + verb;
    String message = "lockfs: " + state + ": " + failure.getMessage() + advice;
    System.getLogger(Locks.class.getPackageName()).log(Level.WARNING, message);
  }

  /** Notes that an attempt has succeeded. */
  void reset() {
    suspiciousFailures = 0;
  }
}
