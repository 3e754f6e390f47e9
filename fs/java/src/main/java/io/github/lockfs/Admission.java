package io.github.lockfs;

import java.nio.file.Path;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;

/**
 * Keeps the tail of a crowd for one key in the JVM, in order, until the daemon has room for it.
 *
 * <p>Each waiter in the daemon has an open file, and each commit of the key's value makes the
 * daemon update all of those in the kernel. Thousands of them would stall the holder.
 */
final class Admission {
  private static final int MAX_ADMITTED = 16;

  /** Has the keys that have requests. Its monitor also guards their fields. */
  private static final Map<Path, Admission> BY_KEY = new HashMap<>();

  private final Set<Runnable> admitted = new HashSet<>();
  private final Set<Runnable> backlog = new LinkedHashSet<>();

  private Admission() {}

  /** Starts a request, now or in its turn. The same object must be passed to {@link #leave}. */
  static void enter(Path key, Runnable start) {
    synchronized (BY_KEY) {
      Admission admission = BY_KEY.computeIfAbsent(key, absent -> new Admission());
      if (admission.admitted.size() == MAX_ADMITTED) {
        admission.backlog.add(start);
        return;
      }
      admission.admitted.add(start);
    }
    start.run();
  }

  /** Notes that a request has stopped waiting, and starts the next one. */
  static void leave(Path key, Runnable start) {
    Runnable next;
    synchronized (BY_KEY) {
      Admission admission = BY_KEY.get(key);
      next = admission.remove(start);
      if (admission.admitted.isEmpty()) {
        BY_KEY.remove(key);
      }
    }
    if (next != null) {
      next.run();
    }
  }

  /** Returns the request that takes the place of this one, or null. */
  private Runnable remove(Runnable start) {
    if (!admitted.remove(start)) {
      backlog.remove(start);
      return null;
    }
    if (backlog.isEmpty()) {
      return null;
    }
    Runnable next = backlog.iterator().next();
    backlog.remove(next);
    admitted.add(next);
    return next;
  }
}
