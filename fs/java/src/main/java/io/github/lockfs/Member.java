package io.github.lockfs;

import java.time.Duration;

/** One member's requests, on a mount or in the stand-in. They may block, and share one thread. */
interface Member {
  /** The daemon's limit. */
  int MAX_VALUE_SIZE = 64 * 1024;

  /** Returns the member's path, for messages. */
  String path();

  /**
   * Lists the member if it is healthy, and otherwise takes it off the list.
   *
   * @throws LockException if the request fails
   */
  void renew(boolean isHealthy, Duration ttl);

  /** Removes the member for good. It never fails. */
  void leave();
}
