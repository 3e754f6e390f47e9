package io.github.lockfs;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.File;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.Charset;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Finds the errno of a translated text, in the catalogs from which glibc has taken it.
 *
 * <p>It reads those of all languages, once, because Java cannot ask which one glibc uses. A text
 * that is not found only makes an exception less specific. Whether a lock is held never depends on
 * it.
 */
final class Translations {
  private static final List<String> DIRECTORIES =
      List.of("/usr/share/locale", "/usr/share/locale-langpack", "/usr/share/locale-bundle");

  // The format is that of GNU gettext's MO files. Each table has a length and an offset per text.
  private static final int MAGIC = 0x950412de;
  private static final int COUNT_POSITION = 8;
  private static final int ORIGINALS_POSITION = 12;
  private static final int TRANSLATIONS_POSITION = 16;
  private static final int ENTRY_SIZE = 8;
  private static final Pattern CHARSET = Pattern.compile("charset=(\\S+)");

  private Translations() {}

  static Errno find(String text) {
    return Catalogs.TEXTS.getOrDefault(text, Errno.OTHER);
  }

  /** Returns the translations of the known errors in one catalog. */
  static Map<String, Errno> parse(byte[] bytes) {
    ByteBuffer catalog = ByteBuffer.wrap(bytes);
    if (catalog.getInt(0) != MAGIC) {
      catalog.order(ByteOrder.LITTLE_ENDIAN);
    }
    Matcher header = CHARSET.matcher(textAt(catalog, TRANSLATIONS_POSITION, 0, ISO_8859_1));
    Charset charset = Charset.forName(header.find() ? header.group(1) : "UTF-8");

    Map<String, Errno> texts = new HashMap<>();
    for (int i = 0; i < catalog.getInt(COUNT_POSITION); i++) {
      Errno errno = Errno.ofEnglishText(textAt(catalog, ORIGINALS_POSITION, i, ISO_8859_1));
      if (errno != Errno.OTHER) {
        texts.put(textAt(catalog, TRANSLATIONS_POSITION, i, charset), errno);
      }
    }
    return texts;
  }

  private static String textAt(ByteBuffer catalog, int tablePosition, int index, Charset charset) {
    int entry = catalog.getInt(tablePosition) + index * ENTRY_SIZE;
    int length = catalog.getInt(entry);
    int offset = catalog.getInt(entry + Integer.BYTES);
    return new String(catalog.array(), offset, length, charset);
  }

  private static Map<String, Errno> readCatalogs() {
    Map<String, Errno> texts = new HashMap<>();
    for (String directory : DIRECTORIES) {
      File[] languages = new File(directory).listFiles();
      for (File language : languages == null ? new File[0] : languages) {
        texts.putAll(readCatalog(new File(language, "LC_MESSAGES/libc.mo")));
      }
    }
    return texts;
  }

  private static Map<String, Errno> readCatalog(File file) {
    try (InputStream in = new FileInputStream(file)) {
      return parse(in.readAllBytes());
    } catch (IOException | IndexOutOfBoundsException | IllegalArgumentException e) {
      return Map.of(); // glibc has no usable catalog for this language.
    }
  }

  /** Is initialized by the first text that is not English. */
  private static final class Catalogs {
    static final Map<String, Errno> TEXTS = readCatalogs();
  }
}
