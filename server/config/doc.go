// Package config loads and validates a server's settings.
//
// [Load] fills a [Config] from the defaults, a configuration centre, a YAML file, the environment and flags. A later
// source overrides an earlier source. Many settings also accept the names that Seata uses for them.
//
// Start reading at setting.go, where [Settings] binds each key to a field of Config and gives its help text.
package config
