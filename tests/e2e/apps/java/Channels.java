import io.github.lockfs.HeldLock;
import io.github.lockfs.LockException;
import io.github.lockfs.Locks;
import io.github.lockfs.Options;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Future;

/**
 * What one channel has to carry: Channels NAME DIR. It prints "ok" if the package copes. See
 * java_channel_test.go.
 */
public final class Channels {
  private static final Options WAIT = Options.DEFAULT;
  private static final int KEY_COUNT = 3000;
  private static final int DIRECTORY_COUNT = 1100; // more than stay attached

  private final Path directory;
  private final Locks locks;
  private final Observer observer;

  private Channels(Path directory) {
    this.directory = directory;
    this.locks = Locks.in(directory);
    this.observer = new Observer(directory);
  }

  public static void main(String[] args) throws Exception {
    Channels channels = new Channels(Path.of(args[1]));
    switch (args[0]) {
      case "keys" -> channels.holdManyKeys();
      case "directories" -> channels.useManyDirectories();
      case "changed-directory" -> channels.changeDirectory();
      case "values" -> channels.exchangeValues();
      case "read-only" -> channels.lockOnReadOnlyMount();
      default -> throw new IllegalArgumentException("unknown test " + args[0]);
    }
    Support.await("no descriptor is left", () -> channels.observer.countDescriptors() == 0);
    System.out.println("ok");
  }

  private void holdManyKeys() throws Exception {
    List<HeldLock> held = lockTogether(KEY_COUNT);
    Support.check(observer.countFiles() == KEY_COUNT, "each key has a file");
    Support.check(observer.countDescriptors() == 2, "the channel has the only descriptors");
    held.forEach(HeldLock::close);
    Support.await("no key's file is left", () -> observer.countFiles() == 0);
  }

  private void useManyDirectories() throws Exception {
    try (HeldLock first = locks.lock("first", WAIT)) {
      List<Future<Void>> requests = new ArrayList<>();
      for (int i = 0; i < DIRECTORY_COUNT; i++) {
        Locks tenant = Locks.in(directory.resolve("tenant-" + i));
        requests.add(tenant.lockAsync("order", WAIT).thenAccept(HeldLock::close));
      }
      for (Future<Void> request : requests) {
        request.get();
      }
      first.setValue(new byte[] {1});
      locks.lock("second", WAIT).close();
    }
  }

  /** The channel's descriptors are in the first directory that it was used for. */
  private void changeDirectory() throws Exception {
    Path tenant = directory.resolve("tenant");
    Locks orders = Locks.in(tenant);
    HeldLock opener = orders.lock("order", WAIT);
    try (HeldLock other = locks.lock("other", WAIT)) {
      opener.close();
      Files.setAttribute(tenant, "unix:mode", 0700);
      orders.lock("order", WAIT).close();

      Support.await("the directory is empty", () -> new Observer(tenant).countFiles() == 0);
      Files.delete(tenant);
      try (HeldLock lock = orders.lock("order", WAIT)) {
        Support.check(new Observer(tenant).holders("order") == 1, lock + " is in a new directory");
      }
      other.setValue(new byte[] {1});
    }
  }

  /** A value comes with its grant, in one more line, or in several reads. */
  private void exchangeValues() throws Exception {
    for (int size : List.of(1, 1024, 1025, 256 * 1024)) {
      byte[] value = new byte[size];
      for (int i = 0; i < size; i++) {
        value[i] = (byte) i;
      }
      try (HeldLock lock = locks.lock("order", WAIT)) {
        lock.setValue(value);
      }
      byte[] stored = Files.readAllBytes(directory.resolve("order"));
      Support.check(Arrays.equals(value, stored), size + " bytes are stored");

      // Together, the largest answers fill the feed, so that a write may have to wait.
      List<Future<HeldLock>> readers = new ArrayList<>();
      for (int i = 0; i < 16; i++) {
        readers.add(locks.lockAsync("order", WAIT.asShared()));
      }
      for (Future<HeldLock> reader : readers) {
        try (HeldLock lock = reader.get()) {
          Support.check(lock.isValid() && Arrays.equals(value, lock.value()), "it is read back");
        }
      }
    }

    try (HeldLock lock = locks.lock("order", WAIT)) {
      expectRefusal(lock, new byte[2 * 1024 * 1024], "max-value");
    }
    Support.check(!locks.withLock("order", WAIT, HeldLock::isValid), "a refusal marks the value");
  }

  private void lockOnReadOnlyMount() throws Exception {
    Options withTtl = WAIT.withTtl(Duration.ofHours(1));
    try (HeldLock lock = locks.lock("catalog", withTtl.asShared())) {
      Support.check(lock.value().length == 2000, "the value can be read");
      Support.check(locks.tryLock("catalog").isEmpty(), "the key is busy");
      lock.renew();
      Support.check(observer.countDescriptors() == 2, "the file for requests stays open");
    }
    try (HeldLock lock = locks.lock("k".repeat(200), withTtl)) {
      expectRefusal(lock, new byte[] {'/'}, "the mount is read-only");
    }
    lockTogether(20).forEach(HeldLock::close);
  }

  private List<HeldLock> lockTogether(int count) throws Exception {
    List<Future<HeldLock>> requests = new ArrayList<>();
    for (int i = 0; i < count; i++) {
      requests.add(locks.lockAsync("key-" + i, WAIT));
    }
    List<HeldLock> held = new ArrayList<>();
    for (Future<HeldLock> request : requests) {
      held.add(request.get());
    }
    return held;
  }

  private static void expectRefusal(HeldLock lock, byte[] value, String advice) {
    try {
      lock.setValue(value);
      throw new AssertionError("the value was accepted");
    } catch (LockException e) {
      Support.check(e.getMessage().contains(advice), e + " says " + advice);
    }
  }
}
