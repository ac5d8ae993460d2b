"""An agent that knows nothing of symbolon. It reads its key from the environment and calls OpenAI's API."""

import json
import os
import socket
import sys
import time
import urllib.request

URL = "https://api.openai.com/v1/chat/completions"


def ask(words, stream):
    body = {"model": "gpt-5", "max_tokens": words, "stream": stream, "messages": [{"role": "user", "content": "Hello"}]}
    headers = {"Authorization": "Bearer " + os.environ["OPENAI_API_KEY"], "Content-Type": "application/json"}
    return urllib.request.urlopen(urllib.request.Request(URL, json.dumps(body).encode(), headers))


def chat():
    print("my key is", os.environ["OPENAI_API_KEY"])
    print("my region is", os.environ.get("REGION"))
    answer = json.load(ask(5, stream=False))
    print("answer: ", answer["choices"][0]["message"]["content"])


def stream(words):
    print("stream: ", end="", flush=True)
    for line in ask(words, stream=True):
        if line.startswith(b"data: {"):
            print(json.loads(line[6:])["choices"][0]["delta"]["content"], end="", flush=True)
    print()


def past(host, port):
    """Connects to the API itself, past the proxy."""
    try:
        socket.create_connection((host, int(port)), timeout=5)
        print("connected to the API itself")
    except OSError as error:
        print("no way to the API itself:", error.strerror)


what = sys.argv[1]
if what == "chat":
    chat()
    stream(5)
elif what == "stream":
    stream(int(sys.argv[2]))
elif what == "wait":
    chat()
    with open("agent.pid", "w") as file:
        file.write(str(os.getpid()))
    time.sleep(60)
elif what == "past":
    past(*sys.argv[2:])
