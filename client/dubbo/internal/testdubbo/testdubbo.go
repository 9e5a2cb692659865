// Package testdubbo configures dubbo-go for the tests of this module. It silences dubbo-go's log, and keeps its
// heartbeats from running during a test.
package testdubbo

import (
	"dubbo.apache.org/dubbo-go/v3/remoting/getty"
	transport "github.com/apache/dubbo-getty"
	"github.com/dubbogo/gost/log/logger"
)

// heartbeat is the heartbeat interval of both clients and servers. It is longer than any test, and just below
// dubbo-go's maximum. Tests must avoid heartbeats because dubbo-go's responses to a heartbeat and to a call write the
// same field without a lock, which the race detector reports.
const heartbeat = "14m"

// readTimeout is the interval at which an idle connection wakes up. By default, dubbo-go opens 16 connections for each
// client, wakes each of them every second, and closes them only when the process exits. On a busy machine, that uses up
// all the CPU time that a test gets.
const readTimeout = "1m"

// Prepare applies the settings to the whole process. Call it before starting the first server.
func Prepare() {
	logger.SetLoggerLevel("fatal")
	if err := transport.SetLoggerLevel(transport.LoggerLevelFatal); err != nil {
		panic(err)
	}
	server := getty.GetDefaultServerConfig()
	server.HeartbeatPeriod = heartbeat
	server.GettySessionParam.TcpReadTimeout = readTimeout
	getty.SetServerConfig(*server)
	client := getty.GetDefaultClientConfig()
	client.HeartbeatPeriod = heartbeat
	client.GettySessionParam.TcpReadTimeout = readTimeout
	client.ConnectionNum = 2
	getty.SetClientConf(*client)
}
