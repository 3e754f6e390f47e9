package io.github.lockfs;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.function.Function;
import org.junit.jupiter.api.Test;

class ListingTest {
  private static final Holder ONE = Holder.ofValue(new byte[] {1});
  private static final Holder TWO = Holder.ofValue(new byte[] {2});

  private final Listing.Builder files = new Listing.Builder();

  @Test
  void eachListingKeepsTheStateOfItsMoment() {
    Random random = new Random(1);
    Map<String, Holder> model = new HashMap<>();
    List<Map<String, Holder>> expected = new ArrayList<>();
    List<Map<String, Holder>> built = new ArrayList<>();
    for (int step = 1; step <= 5000; step++) {
      String key = "key:" + random.nextInt(1000);
      Holder holder = random.nextInt(3) == 0 ? null : new Holder(new byte[1], "a", 1, step);
      model.compute(key, (same, old) -> holder);
      files.set(Keys.name(key), holder);
      if (step % 2000 == 0) {
        model.clear();
        files.clear();
      }
      if (step % 50 == 0) {
        expected.add(Map.copyOf(model));
        built.add(buildMap());
      }
    }
    assertEquals(expected, built);
    assertEquals(built, expected);
  }

  @Test
  void changeSharesAllOtherBuckets() {
    for (int i = 0; i < 10_000; i++) {
      files.set("web" + i, ONE);
    }
    Listing before = files.build();
    files.set("web7", TWO);
    Listing after = files.build();

    int copied = 0;
    for (int i = 0; i < after.buckets().size(); i++) {
      copied += after.buckets().get(i) == before.buckets().get(i) ? 0 : 1;
    }
    assertEquals(1, copied);
  }

  @Test
  void fileOfAKeyHidesOneThatIsSpelledLikeTheKey() {
    files.set("a%3Ab", ONE);
    files.set("a:b", TWO);
    assertEquals(Map.of("a:b", ONE), buildMap());

    files.set("a%253Ab", TWO);
    files.set("a%253Ab", null);
    assertEquals(Map.of("a:b", ONE), buildMap());

    files.set("a%3Ab", null);
    assertEquals(Map.of("a:b", TWO), buildMap());
  }

  @Test
  void fileOfNoKeyKeepsItsName() {
    Set<String> names = Set.of("100%", "a+b", "%3a", "%41", "%FF", Keys.name("x".repeat(300)));
    names.forEach(name -> files.set(name, ONE));
    assertEquals(names, buildMap().keySet());
  }

  @Test
  void callerCannotChangeAListing() {
    files.set("a", ONE);
    Map<String, byte[]> values = files.build().asMap(Holder::value);
    values.get("a")[0] = 9;
    assertEquals(1, values.get("a")[0]);
    assertThrows(UnsupportedOperationException.class, values::clear);
  }

  private Map<String, Holder> buildMap() {
    return files.build().asMap(Function.identity());
  }
}
