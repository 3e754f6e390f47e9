package io.github.lockfs;

import java.util.Locale;

/** What a follower follows. */
enum Subject {
  VALUES,
  MEMBERS,
  LEADER;

  /** Returns the option of the alias. */
  String option() {
    return "follow=" + name().toLowerCase(Locale.ROOT);
  }
}
