// Package apollo reads a service's Seata settings from the configuration centre Apollo (Seata's config type apollo).
//
// Create an [App] with [New], and pass the result of [App.Centre] to client.FromCentre. Close the App after the client.
//
//	app, err := apollo.New(apollo.Config{Servers: []string{"apollo.internal:8080"}})
//	…
//	cfg, err := client.FromCentre(ctx, app.Centre(""), client.Config{
//		Addresses: []string{"10.0.0.1:8091"}, ApplicationID: "orders",
//	})
//
// Each setting is an item in one Apollo namespace, as in Seata's Java client
// (org.apache.seata.config.apollo.ApolloConfiguration). See docs/discovery.md.
//
// # Design notes
//
// This package does not use Apollo's own Go client, agollo, which keeps one configuration for the whole process and
// links the readers of seven file formats. The three requests that this package makes need neither.
package apollo
