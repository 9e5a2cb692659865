// Package apollo reads Seata's configuration centre in Apollo (type apollo).
//
// Create an [App] with [New] and pass [App.Centre] to client.FromCentre. Close the App after the client. Each
// setting is an item of one namespace, as in Java Seata (org.apache.seata.config.apollo.ApolloConfiguration).
//
// Apollo's own Go client, agollo, keeps one configuration for the whole process and brings the readers of seven file
// formats along; the three requests made here need neither.
package apollo
