# An ordinary Makefile. To compile its files on all your Linux devices:
#   meshwit make -j --cache-by content
CFLAGS = -O2

primes: main.o primes.o
	$(CC) -o $@ $^

main.o primes.o: primes.h

.PHONY: clean
clean:
	rm -f primes main.o primes.o
