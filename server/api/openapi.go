package api

import (
	"context"
	_ "embed"
	"encoding/json"
)

// openAPIDocument is the OpenAPI 3.1 description of the API. A test generates it from the route tables and the types of
// package operator; run make docs to update it.
//
//go:embed openapi.json
var openAPIDocument json.RawMessage

func (s *Server) openAPI(context.Context, *request) (any, error) { return openAPIDocument, nil }
