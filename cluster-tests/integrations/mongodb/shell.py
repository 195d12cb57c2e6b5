"""Evaluates one pymongo expression per line of input, and prints each result as a line of JSON.

Arguments: the URI and a database. Expressions can use `client`, `db` and `typed`.
"""

import sys

from bson import json_util
from pymongo import MongoClient
from pymongo.command_cursor import CommandCursor
from pymongo.cursor import Cursor
from pymongo.errors import PyMongoError


def typed(value):
    """Returns the value as canonical Extended JSON, which names every BSON type."""
    return json_util.dumps(value, json_options=json_util.CANONICAL_JSON_OPTIONS)


def main():
    client = MongoClient(sys.argv[1], serverSelectionTimeoutMS=60_000, heartbeatFrequencyMS=500)
    names = {"client": client, "db": client[sys.argv[2]], "typed": typed}
    for line in sys.stdin:
        try:
            result = eval(line, names)
            if isinstance(result, (Cursor, CommandCursor)):
                result = list(result)
            answer = {"result": result}
        except PyMongoError as error:
            answer = {"error": repr(error)}
        print(json_util.dumps(answer, default=repr), flush=True)


main()
