package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class OptionsTest {
  private static final Duration SECOND = Duration.ofSeconds(1);
  private static final Duration MINUTE = Duration.ofMinutes(1);
  private static final Duration FOREVER = ChronoUnit.FOREVER.getDuration();

  @Test
  void defaultIsExclusiveAndUnlimited() {
    assertEquals(Optional.empty(), Options.DEFAULT.timeout());
    assertEquals(Optional.empty(), Options.DEFAULT.ttl());
    assertFalse(Options.DEFAULT.isShared());
  }

  @Test
  void eachOptionKeepsTheOthers() {
    Options options = Options.DEFAULT.withTimeout(SECOND).withTtl(MINUTE).asShared();
    assertEquals(Optional.of(SECOND), options.timeout());
    assertEquals(Optional.of(MINUTE), options.ttl());
    assertTrue(options.isShared());

    Options reversed = Options.DEFAULT.asShared().withTtl(MINUTE).withTimeout(SECOND);
    assertEquals(options, reversed);
    assertEquals(options.hashCode(), reversed.hashCode());
    assertNotEquals(options, reversed.withTtl(SECOND));

    Options unmarked = Options.DEFAULT.withInvalidateOnError(false).asShared();
    assertEquals(
        options.withInvalidateOnError(false), unmarked.withTtl(MINUTE).withTimeout(SECOND));
    assertNotEquals(options, options.withInvalidateOnError(false));
  }

  @Test
  void hugeTimeoutMeansNoLimit() {
    assertEquals(Options.DEFAULT, Options.DEFAULT.withTimeout(SECOND).withTimeout(FOREVER));
  }

  @Test
  void durationsOutOfRangeAreRefused() {
    Duration negative = Duration.ofNanos(-1);
    assertThrows(IllegalArgumentException.class, () -> Options.DEFAULT.withTimeout(negative));
    for (Duration ttl : List.of(negative, Duration.ZERO, Duration.ofNanos(999_999), FOREVER)) {
      assertThrows(IllegalArgumentException.class, () -> Options.DEFAULT.withTtl(ttl));
    }
  }
}
