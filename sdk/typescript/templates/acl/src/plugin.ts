// ACL plugin: clients may use their own topics, PREFIX/CLIENT_ID/#, and read `news`.

import { defineAcl, topic } from "#dunlin";

// The configuration matches the schema in plugin.json.
export default defineAcl((config: { prefix: string }) => ({
  authorize({ clientId }, question) {
    // A client ID with wildcards must not match the topics of others.
    const isOwn = topic.isLevel(clientId) && topic.matches(`${config.prefix}/${clientId}/#`, question.topic);
    const isNews = question.action !== "publish" && question.topic === "news";
    return { effect: isOwn || isNews ? "allow" : "next", ttlMs: 60_000 };
  },
}));
