package io.github.lockfs;

import java.time.Duration;

/**
 * What a caller asks for.
 *
 * @param name the name of the key's file
 * @param task see {@link Tasks}
 * @param maxAnswerTime how long a try-lock waits for the daemon's answer
 */
record Request(String name, Options options, long task, boolean isLeader, Duration maxAnswerTime) {
  /** The daemon answers a try-lock within 5 s even in a partition, but not if it is frozen. */
  static final Duration MAX_ANSWER_TIME = Duration.ofSeconds(15);

  static Request ofThisThread(String name, Options options) {
    return new Request(name, options, Tasks.ofThisThread(), false, MAX_ANSWER_TIME);
  }

  static Request ofNoThread(String name, Options options) {
    return new Request(name, options, Tasks.newTask(), false, MAX_ANSWER_TIME);
  }

  static Request ofLeader(String name, Options options) {
    return new Request(name, options, Tasks.newTask(), true, MAX_ANSWER_TIME);
  }

  Request withMaxAnswerTime(Duration limit) {
    return new Request(name, options, task, isLeader, limit);
  }

  /** Tells whether the value is to be marked invalid unless the holder ends normally. */
  boolean marksOnError() {
    return options.invalidatesOnError() && !options.isShared();
  }
}
