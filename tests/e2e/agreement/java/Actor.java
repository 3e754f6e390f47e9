import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.lockfs.HeldLock;
import io.github.lockfs.LockBusyException;
import io.github.lockfs.LockLostException;
import io.github.lockfs.LockTimeoutException;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import io.github.lockfs.Work;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;

/** A thread that enters and leaves nested blocks with blocking calls. An interrupt cancels one. */
final class Actor {
  private static final List<String> ENDS_OF_BLOCKS = List.of("leave", "fail", "resign");
  private static final String HOST_NAME = readHostName();

  /** An error of the application. */
  private static final class WorkException extends RuntimeException {
    private static final long serialVersionUID = 1;
  }

  private record Block(Step step, HeldLock lock) {}

  /** Lets other threads interrupt a call, but nothing that its thread does afterward. */
  private final class Call {
    private final Thread caller = Thread.currentThread();

    Call(Step step) {
      calls.add(this);
      if (isClosed) {
        cancel();
      }
      if (step.has("cancelAfter")) {
        new Thread(() -> {
          LockSupport.parkNanos(1000 * step.number("cancelAfter"));
          cancel();
        }).start();
      }
    }

    synchronized void cancel() {
      if (calls.contains(this)) {
        caller.interrupt();
      }
    }

    synchronized void end() {
      calls.remove(this);
      Thread.interrupted();
    }
  }

  private final Locks locks;
  private final Thread thread = new Thread(this::serve);
  private final BlockingQueue<Step> steps = new LinkedBlockingQueue<>();
  private final List<Block> blocks = new CopyOnWriteArrayList<>();
  private final List<Call> calls = new CopyOnWriteArrayList<>(); // the innermost last
  private volatile HeldLock releasedLock;
  private volatile String outcome = "ok";
  private volatile boolean isClosed;

  private Actor(Locks locks) {
    this.locks = locks;
  }

  static Actor start(Locks locks) {
    Actor actor = new Actor(locks);
    actor.thread.start();
    return actor;
  }

  void submit(Step step) {
    outcome = "waits";
    steps.add(step);
  }

  void cancel() {
    calls.get(calls.size() - 1).cancel();
  }

  void close() {
    isClosed = true;
    calls.forEach(Call::cancel);
    steps.add(Step.LEAVE);
  }

  void join() throws InterruptedException {
    thread.join();
  }

  void report(String number, Map<String, String> facts) {
    facts.put("actor " + number, outcome);
    int depth = 0;
    for (Block block : blocks) {
      String id = number + "." + depth + "." + block.step.name();
      boolean isWanted = block.lock.wanted().toCompletableFuture().isDone();
      facts.put("lock " + id, describeLock(block));
      facts.put("wanted " + id, Boolean.toString(isWanted));
      depth++;
    }
  }

  /** Makes calls, and returns the step that ends the innermost block. */
  private Step serve() {
    while (!isClosed) {
      Step step;
      try {
        step = steps.take();
      } catch (InterruptedException e) {
        throw new AssertionError("an interrupt has arrived between two calls", e);
      }
      if (ENDS_OF_BLOCKS.contains(step.op())) {
        return step;
      }
      outcome = outcomeOf(step);
    }
    return Step.LEAVE;
  }

  private String outcomeOf(Step step) {
    try {
      switch (step.op()) {
        case "lock" -> lock(step);
        case "lead" -> lead(step);
        case "set" -> findLock(step.name()).setValue(step.text("value").getBytes(UTF_8));
        case "renew" -> renew(step);
        default -> throw new UnsupportedOperationException(step.toString());
      }
      return "ok";
    } catch (InterruptedException | RuntimeException e) {
      return describeError(e);
    }
  }

  private void lock(Step step) throws InterruptedException {
    if (step.has("closes")) {
      lockAndClose(step);
      return;
    }
    Call call = new Call(step);
    try {
      locks.withLock(step.name(), optionsOf(step), lock -> {
        call.end();
        if (!step.has("cancelAfter")) {
          extend(step, lock);
          failIfAsked(runBlock(step, lock));
        }
        return null;
      });
    } finally {
      call.end();
    }
  }

  private void lockAndClose(Step step) throws InterruptedException {
    HeldLock lock;
    Call call = new Call(step);
    try {
      lock = locks.lock(step.name(), optionsOf(step));
    } finally {
      call.end();
    }
    try (lock) {
      if (!step.has("cancelAfter")) {
        extend(step, lock);
        failIfAsked(runBlock(step, lock));
      }
    }
  }

  private void lead(Step step) throws InterruptedException {
    Call campaign = new Call(step);
    Work<RuntimeException> work = lock -> {
      extend(step, lock);
      // A loss interrupts this thread, and must not cancel the calls inside the block.
      Step end = CompletableFuture
          .supplyAsync(() -> runBlock(step, lock), block -> new Thread(block).start())
          .join();
      failIfAsked(end);
      if (end.op().equals("resign")) {
        campaign.cancel();
        finishResignedTerm(lock, step, end);
      }
    };
    try {
      if (step.has("invalidate") || step.has("keepValid")) {
        locks.lead(step.name(), optionsOf(step), work);
      } else if (step.has("ttl")) {
        locks.lead(step.name(), step.millis("ttl"), work);
      } else {
        locks.lead(step.name(), work);
      }
    } finally {
      campaign.end();
    }
  }

  /** See resign in model_leaders_test.go. */
  private static void finishResignedTerm(HeldLock lock, Step campaign, Step resignation) {
    while (!Thread.interrupted()) {
      LockSupport.park();
    }
    if (resignation.has("value")) {
      lock.setValue(resignation.text("value").getBytes(UTF_8));
    }
    if (campaign.has("ttl")) {
      try {
        lock.renew();
      } catch (LockLostException expected) {
        return;
      }
      throw new WorkException();
    }
  }

  private Step runBlock(Step step, HeldLock lock) {
    blocks.add(new Block(step, lock));
    outcome = "ok";
    Step end = serve();
    blocks.remove(blocks.size() - 1);
    releasedLock = lock;
    return end;
  }

  private void renew(Step step) {
    if (step.has("ttl")) {
      findLock(step.name()).renew(step.millis("ttl"));
    } else {
      findLock(step.name()).renew();
    }
  }

  private HeldLock findLock(String name) {
    if (name.equals("released")) {
      return releasedLock;
    }
    List<Block> matches = blocks.stream().filter(block -> block.step.name().equals(name)).toList();
    return matches.get(matches.size() - 1).lock;
  }

  private static void extend(Step step, HeldLock lock) {
    if (step.has("extend")) {
      lock.renew(step.millis("extend"));
    }
  }

  private static void failIfAsked(Step end) {
    if (end.op().equals("fail")) {
      throw new WorkException();
    }
  }

  private static Options optionsOf(Step step) {
    Options options = Options.DEFAULT;
    if (step.text("mode").equals("pr")) {
      options = options.asShared();
    }
    if (step.has("invalidate") || step.has("keepValid")) {
      options = options.withInvalidateOnError(step.has("invalidate"));
    }
    if (step.has("try")) {
      options = options.withTimeout(Duration.ZERO);
    } else if (step.has("timeout")) {
      options = options.withTimeout(step.millis("timeout"));
    }
    return step.has("ttl") ? options.withTtl(step.millis("ttl")) : options;
  }

  private static String describeLock(Block block) {
    HeldLock lock = block.lock;
    if (lock.isLost()) {
      return "lost";
    }
    String mode = block.step.text("mode").equals("pr") ? "PR" : "EX";
    String value = new String(lock.value(), UTF_8);
    return mode + " #" + lock.token() + " value=" + value + " valid=" + lock.isValid();
  }

  private static String describeError(Throwable error) {
    // With try-with-resources, the block's own error wins, and the loss is attached to it.
    if (error instanceof WorkException && error.getSuppressed().length > 0) {
      return describeError(error.getSuppressed()[0]);
    }
    if (error instanceof WorkException) {
      return "failed";
    }
    if (error instanceof InterruptedException) {
      return "canceled";
    }
    if (error instanceof IllegalStateException) {
      return "refused";
    }
    if (error instanceof LockBusyException) {
      return "busy";
    }
    if (error instanceof LockLostException) {
      return "lost";
    }
    if (error instanceof LockTimeoutException) {
      return "timeout: " + inTheModelsTerms(error.getMessage());
    }
    return error.toString();
  }

  /** Only this package adds advice to a timeout, and only its stand-in has no host name. */
  private static String inTheModelsTerms(String timeout) {
    return timeout
        .replace("; see lockfs why, or wait longer", "")
        .replace(" localhost:", " " + HOST_NAME + ":");
  }

  private static String readHostName() {
    try {
      return Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }
}
