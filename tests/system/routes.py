"""The rows of agent/api/api_routes.h, for the tests that try every route."""
import collections
import pathlib
import re

Route = collections.namedtuple("Route", "method path scopes tenant")

TEXT = (pathlib.Path(__file__).parents[2] / "agent/api/api_routes.h").read_text()
ROW = r'ROUTE\("(\w+)", "([^"]+)", \w+, ([\w |]+), \w+, (\w+)'
# Paths are spelt as in openapi.json. scopes: ["read"]; tenant: "looked_up".
ROWS = [Route(method, path.replace("...}", "}"), re.findall(r"token_(\w+)", scopes.lower()),
              tenant.lower())
        for method, path, scopes, tenant in re.findall(ROW, re.sub(r"\s*\\\n\s*", " ", TEXT))]
