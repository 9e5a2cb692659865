package protocol

import "strings"

const httpSuffix = ":http"

// HTTPClientID returns the client ID for an application's requests over HTTP, and for the branches that these requests
// register. It cannot collide with the ID of a client that uses Seata's protocol, because the server ends those IDs
// with the client's port number.
func HTTPClientID(application string) string { return application + httpSuffix }

// IsHTTPClient reports whether a client ID was made by HTTPClientID.
func IsHTTPClient(clientID string) bool { return strings.HasSuffix(clientID, httpSuffix) }
