"""Flask-Session: the sessions of two visitors."""

from flask import Flask, session
from flask_session import Session
from kit import HOST, PORT, done, eq, step
from redis import Redis

app = Flask(__name__)
app.config.update(SESSION_TYPE="redis", SESSION_REDIS=Redis(host=HOST, port=PORT), TESTING=True)
Session(app)


@app.route("/")
def count() -> str:
    session["n"] = session.get("n", 0) + 1
    return str(session["n"])


@app.route("/out")
def out() -> str:
    session.clear()
    return ""


@step
def visits() -> None:
    ann, bob = app.test_client(), app.test_client()
    eq([client.get("/").text for client in (ann, ann, bob, ann)], ["1", "2", "1", "3"])
    ann.get("/out")
    eq(ann.get("/").text, "1")


done()
