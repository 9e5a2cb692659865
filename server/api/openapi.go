package api

import (
	"context"
	_ "embed"
	"encoding/json"
)

// document describes the API in OpenAPI 3.1. A test writes it from routes and from the types of
// package operator (make docs).
//
//go:embed openapi.json
var document json.RawMessage

func (s *Server) openAPI(context.Context, *request) (any, error) { return document, nil }
