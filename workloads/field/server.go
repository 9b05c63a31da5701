// Serves JSON over HTTP on loopback to four clients in the same process.
// The argument is the number of requests for each client.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync"
)

const clients = 4

type order struct {
	Product string
	Count   int
}

type shop struct {
	lock sync.Mutex
	sold map[string]int
}

func (s *shop) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	var wanted order
	check(json.NewDecoder(request.Body).Decode(&wanted))
	s.lock.Lock()
	s.sold[wanted.Product] += wanted.Count
	total := order{Product: wanted.Product, Count: s.sold[wanted.Product]}
	s.lock.Unlock()
	response.Header().Set("Content-Type", "application/json")
	check(json.NewEncoder(response).Encode(total))
}

// Each client orders its own products, so its sum does not depend on the others.
func buy(url string, name int, requests int, sums chan<- int) {
	client := http.Client{Transport: &http.Transport{}}
	sum := 0
	for index := 0; index < requests; index++ {
		body, err := json.Marshal(order{Product: fmt.Sprint("tea-", name, "-", index%100), Count: index % 9})
		check(err)
		response, err := client.Post(url, "application/json", bytes.NewReader(body))
		check(err)
		var total order
		check(json.NewDecoder(response.Body).Decode(&total))
		check(response.Body.Close())
		sum += total.Count
	}
	sums <- sum
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	requests, err := strconv.Atoi(os.Args[1])
	check(err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	go func() { check(http.Serve(listener, &shop{sold: map[string]int{}})) }()
	sums := make(chan int)
	for name := 0; name < clients; name++ {
		go buy("http://"+listener.Addr().String(), name, requests, sums)
	}
	sum := 0
	for name := 0; name < clients; name++ {
		sum += <-sums
	}
	fmt.Println(sum)
}
