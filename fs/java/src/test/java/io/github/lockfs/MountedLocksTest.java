package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

@Timeout(60)
class MountedLocksTest {
  @Test
  void bareMountPointIsRefusedAndStaysEmpty(@TempDir Path mountPoint) {
    for (Path directory : List.of(mountPoint, mountPoint.resolve("shop/orders"))) {
      for (Locks locks : List.of(Locks.in(directory), Locks.keepingValues(directory))) {
        assertThrows(NotMountedException.class, () -> locks.tryLock("a"));
        assertThrows(NotMountedException.class, () -> locks.lock("a", Options.DEFAULT));
      }
    }
    assertArrayEquals(new String[0], mountPoint.toFile().list());
  }

  @Test
  void fileInTheWayIsNoOutage(@TempDir Path parent) throws IOException {
    Path file = Files.createFile(parent.resolve("file"));
    for (Path directory : List.of(file, file.resolve("orders"))) {
      Exception failure = assertThrows(LockException.class, () -> Locks.in(directory).tryLock("a"));
      assertTrue(failure.getMessage().contains("the path cannot be used"), failure.toString());
    }
  }

  @Test
  void exceptionHasTheCallersStack(@TempDir Path mountPoint) {
    Exception failure = assertThrows(LockException.class, () -> Locks.in(mountPoint).tryLock("a"));
    String stack = Arrays.toString(failure.getStackTrace());
    assertTrue(stack.contains(getClass().getName()), stack);
  }
}
