# Run make for the list of targets. CONTRIBUTING.md says which to use when.

.DEFAULT_GOAL := help
.PHONY: help build demo shop shops retries changed test integration workflows check flaky race lint fuzz codecs sim mutants faults history differential concurrent schedules calltrees starter kills failover chaos upgrade promise beside neighbours coexist sagas topologies tenants isolated newest bench orders reads compare hotrow overload docs site screenshot chart compat tags release installs vulns clean

# Variables that a caller may set: make fuzz FUZZTIME=5m, make sim SIM='-seeds 100000' (or '-seed 42' to replay one),
# make codecs CODECS='-codec-seed 42', make demo DEMO='--orders 500', make shop SHOP='--java all', make bench BENCH='--duration 30s'.
FUZZTIME ?= 10s
CODECS ?=
SIM ?=
MUTANTS ?=
DEMO ?=
SHOP ?=
SITE ?=
BENCH ?=
ORDERS ?= --workload all
READS ?=
SAGAS ?=
COMPARE ?=
DATABASES ?= MariaDB|MySQL|PostgreSQL
OVERLOAD ?=
KILLS ?= 4000
BESIDE ?= 5m
FAULTS ?=
HISTORY ?=
SCHEMAS ?= 200
SCHEDULES ?=
TREES ?= 10000
CASES ?= 100000
SEED ?= $(shell date +%s)
STACKS ?= .
HOTROW ?=
FAILOVER ?=
CHAOS ?=
FROM ?= 684ec48
PROMISE ?=
VERSION ?=
PLATFORMS ?=
# The Go version of releases, whichever is installed: its standard library is a part of the programs, and has no known
# vulnerability. make vulns reads this line.
RELEASED_WITH := go1.26.10
# make changed BASE=HEAD~3, make changed CHANGED=-near
# make flaky BASE=HEAD~3, make flaky PACKAGES=./saga FLAKY='-run TestTimers -count 50', make flaky PACKAGES=./... (for a day)
BASE ?=
CHANGED ?=
PACKAGES ?=
FLAKY ?=

# The long runs consist of integration tests. make test turns these off again.
export QIAO_INTEGRATION := 1

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z]+:.*## / {printf "  make %-11s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## build bin/qiao
	go build -trimpath -o bin/qiao ./cmd/qiao

demo: ## thousands of orders over four services, with crashes; ends with "consistent: yes"
ifneq (,$(findstring mysql,$(DEMO))) # all databases: the whole program
	@script/aloud -trimpath -o bin/qiao ./cmd/qiao
	bin/qiao demo $(DEMO)
else
	@script/aloud -trimpath -tags qiao_no_mysql_parser -o bin/qiao-demo ./script/demo
	bin/qiao-demo $(DEMO)
endif

shop: ## a shop in Go and Java and the path of each transaction; SHOP='--rpc grpc --mode tcc --java stock' mixes it
	go run ./samples/shop $(SHOP)

shops: ## the shop in every mix of transport, mode and languages (needs Maven)
	go test -count=1 -timeout 60m -v ./samples/shop/play -every

retries: ## the shop behind an nginx that repeats calls, with lost replies and kills: checked, unchecked and without faults (needs nginx and MariaDB)
	go test -count=1 -timeout 60m -v ./samples/shop -run BehindNginx -orders 2000 -modes at,tcc
	go test -count=1 -timeout 60m -v ./samples/shop -run BehindNginx -orders 1000 -modes xa

changed: ## lint and all tests of what the difference from BASE can affect; CHANGED=-dry-run lists that, CHANGED=-near stops after the nearest packages
	@script/test changed $(if $(BASE),-base '$(BASE)') $(CHANGED)

test: ## the tests that need Go alone
	@script/test test

integration: ## lint and all tests, with real servers, Java, a browser and, for the core, the race detector; says what it will install first
	@script/test integration

check: lint test ## lint and test

workflows: ## check .github/workflows
	go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

flaky: ## tests of the packages that differ from BASE, repeated on busy processors; PACKAGES='./saga ./tm' names others, PACKAGES=./... all
	@script/test flaky $(if $(BASE),-base '$(BASE)') $(if $(PACKAGES),-packages '$(PACKAGES)') $(FLAKY)

race: ## the integration tests, uncached, with the race detector also for tools, samples, Java suites and the other modules
	@script/test race

lint: ## gofmt, go vet, staticcheck and the rules of script/tidy
	@script/test lint

fuzz: ## every fuzz target for FUZZTIME each
	@script/fuzz $(FUZZTIME)

codecs: ## every damage to every captured message, and 200,000 random ones through our codecs and Java's, both ways; CODECS='-codec-seed 42' repeats a run
	go test -count=1 -timeout 2h ./protocol/native ./protocol/pb ./protocol/hessian ./protocol/rpc -run Damaged -every-damage
	go test -count=1 -timeout 2h -v ./test/javaclient -run CodecsOfJava -codec-messages 200000 $(CODECS)

sim: ## whole clusters with their clients, and replicas with sagas, in simulated worlds of crashes, loss and damage; SIM='-seeds 100000' tries more
	go test -count=1 -v -timeout 24h ./server/sim -seeds 10000 $(SIM)
	go test -count=1 -v -timeout 2h ./storage/quorum -run Simulated -quorum-seeds 5000
	go test -count=1 -v -timeout 24h ./saga/internal/sim -run TestSeeds -seeds 10000 $(SIM)

mutants: ## mistakes in copies of our own source: each must be caught; MUTANTS='row locks' tries those with these words
	go run ./script/mutants $(if $(MUTANTS),"$(MUTANTS)")

faults: ## processes and databases killed and stopped at every step of a transaction, 20 times; FAULTS='-rounds 1' is enough for a first look
	go test -race -count=1 -v -timeout 24h ./test/faults -long $(FAULTS)

history: ## transactions over four databases while everything is killed or paused: what clients see of each other; HISTORY='-seed 42 -long 1h' repeats and prolongs
	go test -count=1 -v -timeout 24h ./test/history -run 'TestHistory$$' -long 10m -release 2da807bb $(HISTORY)

differential: ## AT against the bare drivers, with generated schemas, statements and migrations; CASES=5000 SEED=42 shortens and repeats
	go test -count=1 -v -timeout 24h ./test/differential -per-schema 250 -cases $(CASES) -seed $(SEED)

concurrent: ## concurrent transactions as plain SQL and under AT, at both isolation levels; SCHEMAS=10 SEED=42 shortens and repeats
	go test -count=1 -v -timeout 24h ./test/differential -run 'Concurrent|Cancelled' -shops $(SCHEMAS) -seed $(SEED)

schedules: ## AT against plain transactions, for each pair of statements in every order (up to 50 minutes); SCHEDULES='-sample 100 -seed 42' runs a part
	go test -count=1 -v -timeout 3h ./test/schedules -parallel 3 -sample 0 $(SCHEDULES)

calltrees: ## generated trees of calls through real frameworks, nginx and Java, with and without faults; TREES=500 SEED=42 shortens and repeats
	go -C test/calltrees test -count=1 -v -timeout 3h . -trees $(TREES) -seed $(SEED) -control

starter: ## the Spring Boot starter on Spring Boot 2.7 to 4 and Seata 1.6 to 2.6, with each transport, ORM and database, with Nacos, and in a shop with retries and kills; STACKS='jpa,PostgreSQL' chooses for the lock queue (needs Maven, root, and cargo or QIAO_TEST_NACOS)
	go test -count=1 -v -timeout 2h ./test/starter -all-stacks
	go test -count=1 -v -timeout 2h ./test/javaclient -run 'StarterQueues/$(STACKS)' -all-stacks
	go -C client/dubbo test -count=1 -v -timeout 2h ./internal/dubbojava -run Starter -long
	go test -count=1 -v -timeout 1h ./samples/shop/play -run DubboRetries -orders 3000

kills: ## kill -9 of processes that write to the store and of sessions with XA branches, and sagas that die at every write, KILLS times; then the orders sample through deployments, kills and freezes
	go test -count=1 -timeout 2h -v ./storage/replica -run Killed -args -kills $(KILLS)
	go test -count=1 -timeout 2h -v ./datasource/xa -run Killed -args -kill-rounds $(KILLS)
	go test -count=1 -timeout 2h -v ./saga -run Killed -args -rapid.checks $(KILLS) -every-step
	go test -count=1 -timeout 2h -v ./samples/orders -run Faults -long

beside: ## our coordinator and a Java one on the same tables of MariaDB, MySQL and PostgreSQL, moved to and fro under load for BESIDE each (needs Maven)
	go test -count=1 -timeout 2h -v ./test/sidebyside -long $(BESIDE)

neighbours: ## the suites on servers that take long to get (Consul, Eureka, Polaris, a Nacos-compatible one, Pixiu, Kafka, Jaeger, Arana, Vitess, ShardingSphere, seekdb): compiled once, for up to half an hour, into the user's cache (needs cargo and Maven); on an envoy on the PATH; on Seata's naming server and Apollo, if QIAO_TEST_SEATA_NAMINGSERVER is the class path of the one and QIAO_TEST_APOLLO the apollo-configservice.jar of the other
	go test -count=1 -timeout 2h -v ./client/naming/nacos -neighbours
	go test -count=1 -timeout 1h -v ./client/naming/namingserver ./client/naming/consul ./client/naming/eureka ./client/centre/apollo -neighbours
	go test -count=1 -timeout 1h -v ./test/javaclient -run 'InOtherRegistries|InANamingServer|InApollo|InEureka' -neighbours
	go test -count=1 -timeout 1h -v -p 1 ./test/sharding ./test/javaclient -run 'Arana|Vitess|ShardingSphere' -neighbours
	QIAO_TEST_ENVOY=1 go test -count=1 -v ./client/http ./client/grpc -run Envoy
	go -C client/rocketmq test -count=1 -timeout 1h -v . -neighbours
	go -C client/dubbomq test -count=1 -timeout 1h -v . -neighbours
	go -C samples/gozero mod tidy -diff
	go -C samples/gozero vet -tags no_k8s .
	go -C samples/gozero test -tags no_k8s -count=1 -v .
	go -C samples/cloudwego mod tidy -diff
	go -C samples/cloudwego vet ./...
	go -C samples/cloudwego test -count=1 -v ./...
	go -C client/pixiu mod tidy -diff
	go -C test/jaeger mod tidy -diff
	go -C client/pixiu vet ./...
	go -C client/pixiu test -count=1 -timeout 1h -v ./...
	go -C samples/kafka test -count=1 -timeout 1h -v . -neighbours
	go -C test/jaeger test -count=1 -timeout 1h -v .
	go test -count=1 -timeout 1h -v -p 1 -exec "'$(CURDIR)/script/on-seekdb'" ./storage/sqldb ./server/history ./test/differential \
		-run '^Test(Conformance|InADatabase|ATEqualsTheBareDriver|MigrationInTheMiddle.*)$$/^(MySQL|mysql)$$'

topologies: ## transfers on replicated and pooled databases and stores, through fail-overs; checks the books
	go test -count=1 -v -timeout 2h ./test/topologies/... -long

isolated: ## AT and TCC across two networks that share only RocketMQ, while broker, relays and services are killed (needs Linux, Maven and MariaDB)
	go -C client/dubbomq test -count=1 -timeout 1h -v ./internal/isolated -long

newest: ## the suites on databases, with the newest PostgreSQL, MySQL and Redis that conda-forge has
	QIAO_TEST_NEWEST=1 go test -count=1 -timeout 2h ./datasource/... ./storage/sqldb ./storage/redis ./outbox ./saga/... ./rm/tcc/fence ./test/isolation ./test/history

failover: ## kill -9 of the leader of a cluster of three under load, ten times: how long nobody can begin; FAILOVER='-how roll -kills 9' restarts all nodes instead
	go run ./test/failover $(FAILOVER)

chaos: ## nodes killed, frozen, cut apart and out of disk while shops of all modes keep books; CHAOS='-seed 42 -kills 100 -nodes 5' (needs root)
	go run ./test/failover -how chaos -kills 30 $(CHAOS)

upgrade: ## a cluster of three and a server alone go from the program of commit FROM to this one under load, without a failed request
	go run ./test/failover -upgrade-from $(FROM) -callers 16

promise: ## each release's own black-box tests, examples and samples against this code; PROMISE='--release 684ec48 --package tm' runs a part
	@script/ensure-test-servers >&2
	@go run -trimpath ./script/promise $(PROMISE)

bench: build ## the server's speed at 1, 64 and 256 callers beside the ceiling of this machine
	@script/bench $(BENCH)

orders: build ## an application's orders in every mode, on throw-away databases; DATABASES='MariaDB|MySQL' ORDERS='--workload tpcc --duration 10s' chooses
	@QIAO_TEST_QIAO='$(CURDIR)/bin/qiao' go test ./cmd/qiao/appbench -run '^$$' -bench 'Orders/(?i)($(DATABASES))' -benchtime 1x -timeout 24h -args -- $(ORDERS)

reads: build ## a GORM shop's reads as plain SQL, under AT with each preset, and under XA; DATABASES=MariaDB READS='--workload shop --mode at,preset2' chooses, READS=--help lists the options
	@QIAO_TEST_QIAO='$(CURDIR)/bin/qiao' go -C samples/orms/internal/readshop test -run '^$$' -bench 'Reads/(?i)($(DATABASES))' -benchtime 1x -timeout 24h -args $(READS)

coexist: ## how long backups and migrations wait beside plain SQL, AT and XA; DATABASES=MariaDB chooses
	@go test ./test/coexist -run '^$$' -bench 'Neighbours/(?i)($(DATABASES))' -benchtime 1x -timeout 2h

sagas: ## the rate and round trips of sagas beside a minimal logged saga, with network delays; DATABASES=MariaDB SAGAS='-delays 1ms,5ms -callers 64 -duration 10s' chooses
	@go test ./test/sagacost -run '^$$' -bench 'Sagas/(?i)($(DATABASES))' -benchtime 1x -timeout 2h -args $(SAGAS)

tenants: ## 500 data sources in one process, on PostgreSQL and MariaDB with their default max_connections
	go test -count=1 -timeout 2h -v ./test/tenants -long

compare: build ## the same orders under Qiao, Java Seata and seata-go; DATABASES=MariaDB COMPARE='--workload uncontended --jvm-warmup 1m' chooses (needs Maven)
	@QIAO_TEST_QIAO='$(CURDIR)/bin/qiao' go -C test/seatago test -run '^$$' -bench 'Orders/(?i)($(DATABASES))' -benchtime 1x -timeout 24h -args $(COMPARE)

hotrow: build ## a Spring service with and without the starter: failures on one row, alone and beside Go, and the rate on rows of its own; HOTROW='-hot-for 30s -hot-orm jpa -hot-database PostgreSQL' changes the run (needs Maven)
	@QIAO_TEST_QIAO='$(CURDIR)/bin/qiao' go test ./test/javaclient -run '^$$' -bench Starter -benchtime 1x -timeout 24h -args $(HOTROW)

overload: build ## a server on 15 % of a processor that is asked for three times what it can do: who is refused, how long the others take (needs root)
	@script/overload $(OVERLOAD)

docs: ## regenerate the generated parts of the manual and of the pages beside the code
	go test ./server/config -run Documentation -update
	go test ./protocol/ext ./server/txn ./server/api ./server/daemon ./test/schedules -run Document -rewrite
	go test ./datasource/at ./test/history -run Document -rewrite # the last, as they need databases

site: .cache/site/installed ## check the manual and build its site in bin/site; SITE='--base /qiao/' if it is served below a path (needs Node.js 20)
	ln -sfn ../../.cache/site/node_modules script/site/node_modules
	npm --prefix script/site run build -- $(SITE)

# Some npm packages contain Go files, so they are installed where ./... and the tests of the tree do not look.
.cache/site/installed: script/site/.npmrc script/site/package.json script/site/package-lock.json
	mkdir -p $(@D)
	cp $^ $(@D)
	cd $(@D) && npm ci
	touch $@

screenshot: ## retake docs/console.png from a real server (needs Node.js, Chromium and a Chinese font)
	QIAO_REQUIRE_ALL=1 go test -count=1 ./server/console -run Screenshot -screenshot '$(CURDIR)/docs/console.png'

chart: ## check the Helm chart and render its examples to charts/rendered, which tests read; compiles Helm for minutes the first time
	go -C script/chart build -tags helm -o ../../bin/render .
	bin/render

compat: ## Java clients of all versions on this coordinator and on Java's; prints test/compat/README.md (needs Maven, takes half an hour)
	go test -count=1 -v -timeout 90m ./test/compat -clients all -processes all -coordinators qiao,java -rewrite
	go test -count=1 -v -timeout 90m ./test/javaclient ./test/javatc -long
	go -C client/dubbo test -count=1 -v -timeout 90m ./internal/dubbojava -long

tags: ## begin a release: VERSION=v1.2.3 goes into all go.mod files, a commit, and a tag for each module
	go -C script/release run . tag '$(VERSION)'

release: ## programs, packages, image, jar and checksums of VERSION=v1.2.3 in dist/; PLATFORMS=linux/amd64 makes only these
	GOTOOLCHAIN=$(RELEASED_WITH) go -C script/release run . build '$(VERSION)' $(PLATFORMS)

installs: ## a release as users get it: each module fetched and compiled, the .deb installed, upgraded and removed, the starter used by another project (needs root and Maven)
	go -C script/release test -count=1 -v -timeout 60m . -long

vulns: ## known vulnerabilities in what Qiao calls; fails, and says so, where it cannot look
	@script/vulnerabilities

clean: ## remove what the targets built
	rm -rf bin dist .cache
