"""`call`: requests to AWS with its SDK. `verify`: whether requests that arrived, as JSON lines, have the signature that the SDK
makes with the real key."""

import base64
import json
import sys

import boto3
import requests
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials


def call():
    s3 = boto3.client("s3", region_name="eu-west-1")
    s3.put_object(Bucket="my.bucket", Key="a folder/ä+b=c", Body=b"content" * 1000)
    s3.list_objects_v2(Bucket="my.bucket", Prefix="a folder/ä+")
    link = s3.generate_presigned_url("get_object", Params={"Bucket": "my.bucket", "Key": "a b", "VersionId": "1"})
    requests.get(link).raise_for_status()
    # Its paths are encoded twice, unlike those of S3.
    tables = boto3.client("s3tables", region_name="eu-west-1")
    tables.get_table_bucket(tableBucketARN="arn:aws:s3tables:eu-west-1:111122223333:bucket/b")
    boto3.client("dynamodb", region_name="us-east-1").list_tables()
    boto3.client("lambda", region_name="us-east-1").list_tags(Resource="arn:aws:lambda:us-east-1:1:function:a b")


def verify(id, secret):
    count = 0
    for line in sys.stdin:
        seen = json.loads(line)
        login = dict(part.split("=", 1) for part in seen["headers"]["authorization"].split(" ", 1)[1].split(", "))
        found, _, region, service, _ = login["Credential"].split("/")
        assert found == id, found
        headers = {name: seen["headers"][name] for name in login["SignedHeaders"].split(";")}
        request = AWSRequest(seen["method"], "https://" + headers["host"] + seen["path"], headers, base64.b64decode(seen["body"]))
        request.context["timestamp"] = headers["x-amz-date"]
        signer = (S3SigV4Auth if service == "s3" else SigV4Auth)(Credentials(id, secret), service, region)
        signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
        assert signature == login["Signature"], signer.canonical_request(request)
        count += 1
    print(count, "signatures hold")


if sys.argv[1] == "call":
    call()
else:
    verify(*sys.argv[2:])
