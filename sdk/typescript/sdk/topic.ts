/** Topic names and filters (MQTT 5, 4.7). */
export const topic = {
  /**
   * Returns whether a name can be used as one topic level, because it has no `/`, `+` or `#`. Check names of clients before you add
   * them to a filter. Otherwise, a client could choose a name that matches the topics of others.
   */
  isLevel(name: string): boolean {
    return !(name.includes("/") || name.includes("+") || name.includes("#") || name.includes("\0"));
  },

  /** Returns whether a name is a level that doesn't start with `$` like the broker's own topics. */
  isFirstLevel(name: string): boolean {
    return topic.isLevel(name) && !name.startsWith("$");
  },

  /** Returns whether a topic name matches a filter. If `name` is a filter too, all of its topics must match. */
  matches(filter: string, name: string): boolean {
    // [MQTT-4.7.2-1]
    if (name.startsWith("$") && (filter.startsWith("+") || filter.startsWith("#"))) return false;
    const patterns = filter.split("/");
    const levels = name.split("/");
    for (let index = 0; index < patterns.length; index++) {
      const pattern = patterns[index];
      if (pattern === "#") return true;
      if (index === levels.length || levels[index] === "#" || (pattern !== "+" && pattern !== levels[index])) return false;
    }
    return patterns.length === levels.length;
  },
};
