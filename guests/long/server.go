// The server of server.c, with net/http.
package main

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
)

var (
	lock     sync.Mutex
	sessions = map[int]string{}
	served   int
	counter  = &served
)

func handle(reply http.ResponseWriter, request *http.Request) {
	lock.Lock()
	defer lock.Unlock()
	served++
	switch request.URL.Path {
	case "/retire":
		counter = nil // The guilty store.
	case "/crash":
		// net/http would recover from a panic in this goroutine.
		go func() { fmt.Println(*counter) }()
	}
	sessions[served%10000] = request.Header.Get("Cookie")
	if served%100 == 0 {
		fmt.Println(served)
	}
	fmt.Fprintf(reply, "%d$", served)
}

func main() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err == nil {
		err = os.WriteFile("port", []byte(fmt.Sprintln(listener.Addr().(*net.TCPAddr).Port)), 0o600)
	}
	if err == nil {
		err = http.Serve(listener, http.HandlerFunc(handle))
	}
	panic(err)
}
