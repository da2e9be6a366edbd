"""The output of `explain`, from the server's OpenAPI documents."""
