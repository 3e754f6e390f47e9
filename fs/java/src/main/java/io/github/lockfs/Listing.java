package io.github.lockfs;

import java.util.AbstractMap;
import java.util.AbstractSet;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Collections;
import java.util.HashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;

/**
 * A directory's values, members or leaders at one moment, by key. It is immutable.
 *
 * <p>The entries are spread over buckets, and a listing shares the unchanged ones with its
 * predecessor. So one change in a large directory copies and compares only one bucket.
 */
record Listing(List<Map<String, Holder>> buckets, int size) {
  private static final int BUCKET_BITS = 8;

  static final Listing EMPTY = new Listing(Collections.nCopies(1 << BUCKET_BITS, Map.of()), 0);

  /** Returns null if the key is not listed. */
  Holder get(Object key) {
    return buckets.get(bucketOf(key)).get(key);
  }

  /** Returns an unmodifiable map, which converts each entry when it is read. */
  <V> Map<String, V> asMap(Function<Holder, V> convert) {
    return Collections.unmodifiableMap(new View<>(this, convert));
  }

  /** Uses the high bits of a multiplicative hash, because a bucket's HashMap uses the low ones. */
  private static int bucketOf(Object key) {
    return (key.hashCode() * 0x9e3779b9) >>> (Integer.SIZE - BUCKET_BITS);
  }

  /** Collects changes by file name. It is not thread-safe. */
  static final class Builder {
    private final Map<String, Holder> files = new HashMap<>();
    private Listing latest = EMPTY;

    // These are the next listing. Only the buckets in isCopied are not shared with the latest.
    private final List<Map<String, Holder>> buckets = new ArrayList<>(EMPTY.buckets);
    private final BitSet isCopied = new BitSet();
    private int size;

    void clear() {
      files.clear();
      latest = EMPTY;
      Collections.copy(buckets, EMPTY.buckets);
      isCopied.clear();
      size = 0;
    }

    /** Sets a file's entry, or removes it if the holder is null. */
    void set(String name, Holder holder) {
      files.compute(name, (same, old) -> holder);
      String key = Keys.ofFile(name);
      Holder listed = findFile(key);

      int index = bucketOf(key);
      if (!isCopied.get(index)) {
        isCopied.set(index);
        buckets.set(index, new HashMap<>(buckets.get(index)));
      }
      Map<String, Holder> bucket = buckets.get(index);
      size -= bucket.size();
      bucket.compute(key, (same, old) -> listed);
      size += bucket.size();
    }

    /** Returns the same instance for as long as nothing is set. */
    Listing build() {
      if (!isCopied.isEmpty()) {
        isCopied.clear();
        latest = new Listing(new ArrayList<>(buckets), size);
      }
      return latest;
    }

    /** The key's own file, such as a%3Ab, hides one that is spelled like the key, such as a:b. */
    private Holder findFile(String key) {
      for (String name : List.of(Keys.name(key), key)) {
        if (files.containsKey(name) && Keys.ofFile(name).equals(key)) {
          return files.get(name);
        }
      }
      return null;
    }
  }

  private static final class View<V> extends AbstractMap<String, V> {
    private final Listing listing;
    private final Function<Holder, V> convert;

    View(Listing listing, Function<Holder, V> convert) {
      this.listing = listing;
      this.convert = convert;
    }

    @Override
    public boolean containsKey(Object key) {
      return listing.get(key) != null;
    }

    @Override
    public V get(Object key) {
      Holder holder = listing.get(key);
      return holder == null ? null : convert.apply(holder);
    }

    @Override
    public Set<Entry<String, V>> entrySet() {
      return new AbstractSet<>() {
        @Override
        public int size() {
          return listing.size;
        }

        @Override
        public Iterator<Entry<String, V>> iterator() {
          return listing.buckets.stream()
              .flatMap(bucket -> bucket.entrySet().stream())
              .map(entry -> Map.entry(entry.getKey(), convert.apply(entry.getValue())))
              .iterator();
        }
      };
    }
  }
}
