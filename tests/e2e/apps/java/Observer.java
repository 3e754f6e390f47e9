import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Looks at a directory of keys, and takes its locks, without the package. */
record Observer(Path directory) {
  /** Returns a descriptor that holds the key. */
  InputStream hold(String key) throws IOException {
    return new FileInputStream(directory.resolve(key + "@ex,create,key,nodlckwt").toFile());
  }

  int holders(String key) throws IOException {
    return readCount(key, "holders");
  }

  int waiters(String key) throws IOException {
    return readCount(key, "waiters");
  }

  long countFiles() throws IOException {
    try (Stream<Path> files = Files.list(directory)) {
      return files.count();
    }
  }

  /** Returns how many files this process has open in the directory, including a feed. */
  long countDescriptors() throws IOException {
    try (Stream<Path> descriptors = Files.list(Path.of("/proc/self/fd"))) {
      return descriptors.filter(this::isInDirectory).count();
    }
  }

  private boolean isInDirectory(Path descriptor) {
    try {
      return Files.readSymbolicLink(descriptor).startsWith(directory);
    } catch (IOException e) {
      return false; // It was closed meanwhile.
    }
  }

  private int readCount(String key, String field) throws IOException {
    String status;
    try {
      status = Files.readString(directory.resolve(key + "@nl,status"));
    } catch (NoSuchFileException e) {
      return 0;
    }
    Matcher count = Pattern.compile(" " + field + "=(\\d+)").matcher(status);
    Support.check(count.find(), "the status has " + field + ": " + status);
    return Integer.parseInt(count.group(1));
  }
}
