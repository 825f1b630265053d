"""ACL plugin: clients may use their own topics and read `news`."""

from dataclasses import dataclass

from dunlin import Acl, Answer, Client, Question, topic


@dataclass
class Plugin(Acl):
    prefix: str  # Fields are the keys of the configuration, whose schema is in plugin.json.

    def authorize(self, client: Client, question: Question) -> Answer:
        # A client ID with wildcards must not match the topics of others.
        own = f"{self.prefix}/{client.client_id}/#"
        is_own = topic.is_level(client.client_id) and topic.matches(own, question.topic)
        is_news = question.action != "publish" and question.topic == "news"
        return Answer("allow" if is_own or is_news else "next", ttl=60)
