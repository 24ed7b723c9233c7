// Command go-spiffe checks a sidecar with the reference SPIFFE client: it takes an SVID from the
// Workload API, waits for its renewal, and posts a request over mutual TLS.
//
// Usage: go run . SOCKET_URL HOST:PORT SERVER_ID BODY
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	socket, address, body := workloadapi.WithAddr(os.Args[1]), os.Args[2], os.Args[4]
	server := spiffeid.RequireFromString(os.Args[3])
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	source := must(workloadapi.NewX509Source(ctx, workloadapi.WithClientOptions(socket)))
	must(0, source.WaitUntilUpdated(ctx))
	bundles := must(workloadapi.FetchX509Bundles(ctx, socket))
	id, _, err := x509svid.Verify(must(source.GetX509SVID()).Certificates, bundles)
	fmt.Println(must(id, err))

	config := tlsconfig.MTLSClientConfig(source, source, tlsconfig.AuthorizeID(server))
	client := http.Client{Transport: &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}}
	request := must(http.NewRequestWithContext(ctx, "POST", "https://"+address, strings.NewReader(body)))
	request.Header = http.Header{"Content-Type": {"application/json"}, "A2a-Version": {"1.0"}}
	fmt.Println(string(must(io.ReadAll(must(client.Do(request)).Body))))
}
