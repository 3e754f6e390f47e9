package io.github.lockfs;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;

/** An event that happens at most once. Its listeners never run on the thread that sets it. */
final class Signal {
  private final CompletableFuture<Void> event = new CompletableFuture<>();

  /** Is made on demand, so that an event without listeners needs no other thread. */
  private CompletionStage<Void> stage;

  void set() {
    event.complete(null);
  }

  synchronized CompletionStage<Void> stage() {
    if (event.isDone()) {
      return CompletableFuture.completedStage(null);
    }
    if (stage == null) {
      stage = event.thenRunAsync(() -> {}, Threads.CALLBACKS).minimalCompletionStage();
    }
    return stage;
  }
}
