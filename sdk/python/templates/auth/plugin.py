"""Auth plugin: an HTTP service checks user name and password."""

from dataclasses import dataclass

from dunlin import (
    Auth,
    Denied,
    Grant,
    HttpError,
    Next,
    Outcome,
    Request,
    Rule,
    Unavailable,
    http,
)


@dataclass
class Plugin(Auth):
    url: str  # Fields are the keys of the configuration, whose schema is in plugin.json.

    def authenticate(self, request: Request) -> Outcome:
        if request.username is None or request.password is None:
            return Next()
        try:
            login = {"username": request.username, "password": request.password.decode()}
        except UnicodeDecodeError:
            return Denied("bad-credentials")
        try:
            response = http.post(self.url, json=login, timeout=2)
            authenticated = response.json()["authenticated"] if response.status == 200 else None
        except (HttpError, KeyError, TypeError, ValueError) as error:
            return Unavailable(f"no decision from the login service: {error}")
        if authenticated is True:
            return Grant(request.username, rules=[Rule("read-write", "devices/%u/#"), Rule("read", "news")])
        if authenticated is False or response.status in (401, 403):
            return Denied("bad-credentials")
        return Unavailable(f"the login service answered with status {response.status} and no decision")
