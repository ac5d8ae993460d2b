"""Calls the APIs of this test with the clients that people use. Words: the address of OpenAI's API, that of Anthropic's."""

import os
import sys

import anthropic
import httpx
import openai
import requests

openai_url, anthropic_url = sys.argv[1:]
hello = [{"role": "user", "content": "Hello"}]

client = openai.OpenAI(base_url=openai_url or None, max_retries=0)
answer = client.chat.completions.create(model="m", messages=hello)
assert answer.choices[0].message.content == "Hello there", answer
words = [event.choices[0].delta.content for event in client.chat.completions.create(model="m", messages=hello, stream=True)]
assert words == ["Hello ", "there"], words
try:
    client.models.retrieve("none")
    raise AssertionError("an error is one here too")
except openai.NotFoundError as error:
    assert "no such model" in str(error), error

client = anthropic.Anthropic(base_url=anthropic_url or None, max_retries=0)
answer = client.messages.create(model="m", max_tokens=9, messages=hello)
assert answer.content[0].text == "Hello there", answer
with client.messages.stream(model="m", max_tokens=9, messages=hello) as stream:
    assert "".join(stream.text_stream) == "Hello there"

for get in (requests.get, httpx.get):
    answer = get("https://api.openai.com/key", headers={"Authorization": "Bearer " + os.environ["OPENAI_API_KEY"]})
    assert answer.status_code == 200 and "***" in answer.text, answer.text
print("all clients work")
