package loopback

// RelayPreface is sent to the coordinator before the client's bytes by a relay, a
// local proxy such as qiao-relay. The connection comes from a loopback address, and
// the preface keeps the coordinator from treating the client as local. A coordinator
// that does not recognize the preface closes the connection.
const RelayPreface = "qiao-relayed 1\r\n"
