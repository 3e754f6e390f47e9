package io.github.lockfs;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;

/**
 * An event that happens at most once. Its listeners may block, so they run neither on the thread
 * that sets it, nor one after the other.
 */
final class Signal {
  private final CompletableFuture<Void> event = new CompletableFuture<>();

  /** Is made on demand, so that an event without listeners needs no other thread. */
  private CompletableFuture<Void> announcement;

  void set() {
    event.complete(null);
  }

  /** Returns a new stage each time, because a caller can cancel it. */
  CompletionStage<Void> stage() {
    if (event.isDone()) {
      return CompletableFuture.completedStage(null);
    }
    Stage stage = new Stage();
    announcement().thenRunAsync(() -> stage.complete(null), Threads.CALLBACKS);
    return stage;
  }

  private synchronized CompletableFuture<Void> announcement() {
    if (announcement == null) {
      announcement = event.thenRunAsync(() -> {}, Threads.CALLBACKS);
    }
    return announcement;
  }

  private static final class Stage extends InterceptedFuture<Void> {
    @Override
    <U> CompletableFuture<U> derive(
        Function<CompletableFuture<Void>, CompletableFuture<U>> method) {
      return method.apply(plainCopy(Threads.CALLBACKS));
    }
  }
}
