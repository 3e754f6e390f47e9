package io.github.lockfs;

import java.util.NavigableMap;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Chooses the task of each request, which is a number from 1 to 4294967295.
 *
 * <p>While somebody waits for a lock on the directory, the daemon holds back new keys, except those
 * of a task that already has one. So a thread's nested requests need the same task, and unrelated
 * requests need different ones, or they would starve that waiter.
 *
 * <p>However, a key can name a directory, and the daemon lets a task pass its own lock on that. A
 * lock belongs to no thread, so the thread's next request may be another job's. A request therefore
 * gets a new task if its own has a request above or below it.
 */
final class Tasks {
  private static final long HALF_OF_THE_TASKS = Integer.MAX_VALUE;
  private static final AtomicLong LAST_TASK = new AtomicLong();

  /** Counts the open requests, by their task followed by their path. Its monitor guards it. */
  private static final NavigableMap<String, Integer> OPEN = new TreeMap<>();

  private Tasks() {}

  @SuppressWarnings("deprecation") // Java 17 has no Thread.threadId.
  static long ofThisThread() {
    return 1 + Thread.currentThread().getId() % HALF_OF_THE_TASKS;
  }

  static long newTask() {
    return 1 + HALF_OF_THE_TASKS + LAST_TASK.incrementAndGet() % HALF_OF_THE_TASKS;
  }

  /**
   * Notes an open request, and returns the task that it must use, and pass to {@link #leave}.
   *
   * @param path an absolute path without symbolic links
   */
  static long enter(long preferredTask, String path) {
    synchronized (OPEN) {
      String entry = preferredTask + path;
      long task = hasRequestAbove(entry) || hasRequestBelow(entry) ? newTask() : preferredTask;
      OPEN.merge(task + path, 1, Integer::sum);
      return task;
    }
  }

  static void leave(long task, String path) {
    synchronized (OPEN) {
      OPEN.computeIfPresent(task + path, (entry, count) -> count == 1 ? null : count - 1);
    }
  }

  private static boolean hasRequestAbove(String entry) {
    for (int end = entry.lastIndexOf('/'); end > 0; end = entry.lastIndexOf('/', end - 1)) {
      if (OPEN.containsKey(entry.substring(0, end))) {
        return true;
      }
    }
    return false;
  }

  private static boolean hasRequestBelow(String entry) {
    String prefix = entry + "/";
    String next = OPEN.ceilingKey(prefix);
    return next != null && next.startsWith(prefix);
  }
}
