package io.github.lockfs;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.reflect.Method;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class AsyncRequestTest {
  private final FakeLocks locks = new FakeLocks();
  private final HeldLock holder = locks.tryLock("a").orElseThrow();
  private final CompletableFuture<HeldLock> request = locks.lockAsync("a", Options.DEFAULT);

  @Test
  void timeoutOfALaterStageWithdrawsTheRequest() {
    CompletableFuture<Void> last =
        request.thenApply(lock -> lock).thenAccept(HeldLock::close).orTimeout(1, MILLISECONDS);
    Throwable failure = assertThrows(ExecutionException.class, last::get).getCause();
    assertInstanceOf(TimeoutException.class, failure);
    assertEquals(0, locks.status("a").waiters());
  }

  @Test
  void cancellationOfALaterStageCancelsTheRequest() {
    assertTrue(request.thenAccept(HeldLock::close).cancel(false));
    assertTrue(request.isCancelled());
    assertEquals(0, locks.status("a").waiters());
  }

  @Test
  void cancellationAfterTheGrantNeitherReleasesTheLockNorSkipsItsClose() throws Exception {
    BlockingQueue<Runnable> executor = new LinkedBlockingQueue<>();
    CompletableFuture<Void> last =
        request.thenApplyAsync(lock -> lock, executor::add).thenAccept(HeldLock::close);
    holder.close();
    Runnable work = executor.take();
    last.cancel(false);
    assertTrue(locks.tryLock("a").isEmpty());
    work.run();
    locks.lock("a", Options.DEFAULT).close();
  }

  @Test
  void longChainDoesNotOverflowTheStack() throws Exception {
    CompletableFuture<HeldLock> last = request;
    for (int i = 0; i < 20_000; i++) {
      last = last.thenApply(lock -> lock);
    }
    holder.close();
    last.get().close();
  }

  /** A later Java may add a way to make a stage. */
  @Test
  void everyKindOfStageIsIntercepted() throws Exception {
    for (Method method : CompletionStage.class.getMethods()) {
      if (method.getReturnType() == CompletionStage.class) {
        InterceptedFuture.class.getDeclaredMethod(method.getName(), method.getParameterTypes());
      }
    }
  }
}
