"""The messages for environments."""

METHODS = {
    "EnvironmentService/CreateEnvironment": ("name:1:str", "EnvironmentInfo"),
    "EnvironmentService/GetEnvironment": ("id:1:str", "EnvironmentInfo"),
    "EnvironmentService/ListEnvironments": ("", "environments:1:EnvironmentInfo*"),
    "EnvironmentService/DeleteEnvironment": ("id:1:str", "success:1:bool"),
    "EnvironmentService/RotateAPIKey": ("id:1:str", "id:1:str name:2:str api_key:3:str"),
}

MESSAGES = {
    "EnvironmentInfo": "id:1:str name:2:str api_key:3:str created_at:4:time updated_at:5:time",
}
