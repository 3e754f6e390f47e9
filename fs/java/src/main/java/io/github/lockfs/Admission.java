package io.github.lockfs;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * Keeps the tail of a crowd for one key in the JVM, in order, until the daemon has room for it.
 *
 * <p>Each waiter in the daemon counts toward max-waiters, so one busy key could otherwise make the
 * daemon refuse the requests for all others.
 *
 * <p>A TTL protects other processes if this one hangs. They would have to wait out the TTL of each
 * of its waiters in turn, so requests with a TTL are admitted one at a time.
 */
final class Admission {
  private static final int MAX_ADMITTED = 16;

  /** Has the keys that have requests. Its monitor also guards their fields. */
  private static final Map<String, Admission> BY_KEY = new HashMap<>();

  private final List<Ticket> admitted = new ArrayList<>(1);
  private final Set<Ticket> backlog = new LinkedHashSet<>();

  private Admission() {}

  /** Starts a request, now or in its turn. */
  static void enter(String key, Ticket ticket) {
    synchronized (BY_KEY) {
      Admission admission = BY_KEY.computeIfAbsent(key, absent -> new Admission());
      if (!admission.backlog.isEmpty() || !admission.hasRoomFor(ticket)) {
        admission.backlog.add(ticket);
        return;
      }
      admission.admitted.add(ticket);
    }
    ticket.start();
  }

  /** Notes that a request has stopped waiting, and starts those that it has kept out. */
  static void leave(String key, Ticket ticket) {
    List<Ticket> next;
    synchronized (BY_KEY) {
      Admission admission = BY_KEY.get(key);
      if (!admission.admitted.remove(ticket)) {
        admission.backlog.remove(ticket);
      }
      next = admission.backlog.isEmpty() ? List.of() : admission.admit();
      if (admission.admitted.isEmpty()) {
        BY_KEY.remove(key);
      }
    }
    next.forEach(Ticket::start);
  }

  /** Admits the oldest requests for as long as there is room, and returns them. */
  private List<Ticket> admit() {
    List<Ticket> next = new ArrayList<>();
    Iterator<Ticket> waiting = backlog.iterator();
    while (waiting.hasNext()) {
      Ticket ticket = waiting.next();
      if (!hasRoomFor(ticket)) {
        break;
      }
      waiting.remove();
      admitted.add(ticket);
      next.add(ticket);
    }
    return next;
  }

  private boolean hasRoomFor(Ticket ticket) {
    boolean isSecondWithTtl = ticket.hasTtl() && admitted.stream().anyMatch(Ticket::hasTtl);
    return admitted.size() < MAX_ADMITTED && !isSecondWithTtl;
  }

  /** One request. The action that starts it must not block. */
  static final class Ticket {
    private final boolean hasTtl;
    private final Runnable action;

    Ticket(Options options, Runnable action) {
      this.hasTtl = options.ttl().isPresent();
      this.action = action;
    }

    private boolean hasTtl() {
      return hasTtl;
    }

    private void start() {
      action.run();
    }
  }
}
