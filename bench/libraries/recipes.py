"""The configurations that the manual prints. A test compares them with it."""

import json

_NODES = '["flo1:9000", "flo2:9000", "flo3:9000"]'

FLO = """\
[redis]
confirm_pops = true
"""

CELERY = f"""\
nodes = {_NODES}
broker_url = ";".join(f"sentinel://{{node}}/0" for node in nodes)
result_backend = ";".join(f"sentinel://{{node}}/1" for node in nodes)
result_backend_transport_options = {{
    "master_name": "mymaster",
    "sentinel_kwargs": {{"socket_timeout": 1}},
}}
broker_transport_options = result_backend_transport_options | {{
    "socket_timeout": 5,
    "socket_connect_timeout": 1,
    "health_check_interval": 2,
}}
redis_socket_timeout = 5
redis_socket_connect_timeout = 1
task_acks_late = True
broker_channel_error_retry = True
"""

SIDEKIQ = f"""\
nodes = {_NODES}
sentinels = nodes.map {{ |node| %i[host port].zip(node.split(":")).to_h }}
redis = {{ url: "redis://mymaster/0", sentinels: sentinels, connect_timeout: 1, read_timeout: 5 }}
Sidekiq.configure_server {{ |config| config.redis = redis }}
Sidekiq.configure_client {{ |config| config.redis = redis }}
"""


def with_ports(recipe: str, ports: list[int]) -> str:
    return recipe.replace(_NODES, json.dumps([f"127.0.0.1:{port}" for port in ports]))
