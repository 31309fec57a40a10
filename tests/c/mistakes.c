/* Wrong calls end with an error and a line in the log: mistakes ADDRESS.
 * This file is the system part of its own port, so that it sees the log and sets the clock. */
#define _DEFAULT_SOURCE
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lictor_port.h"

enum { GOOD, FAILS, REPEATS };

static const char *own;
static char last_line[256], saved[LICTOR_SAVED_SIZE];
static int passed, failed, is_locked, entropy = GOOD, saves, rude_lines, again_lines, missed_lines, lost_lines;
static size_t saved_size;
/* It wraps around during the test. */
static uint32_t millis = 0u - 1500;

static void check(int is_right, const char *what, int got) {
    if (is_right) passed++;
    else failed++, printf("%s: got %d, and the log line \"%s\"\n", what, got, last_line);
}

static void expect(int wanted, const char *words, int got, const char *call) {
    check(wanted == got && strstr(last_line, words), call, got);
}

#define CHECK(condition) check(condition, #condition, 0)
#define EXPECT(wanted, words, call) (last_line[0] = 0, expect(wanted, words, call, #call))
#define WORKS(call) EXPECT(LICTOR_OK, "", call)
#define CONFIG(...) (&(lictor_config){.address = own, __VA_ARGS__})
#define START(...) lictor_start(CONFIG(__VA_ARGS__), memory, size)

uint32_t lictor_port_millis(void) { return millis; }
int lictor_port_address(uint8_t ip[4]) { return (void)ip, LICTOR_AGAIN; }
void lictor_port_panic(void) { printf("panic: %s\n", last_line), exit(1); }

void lictor_port_log(int level, const char *line) {
    rude_lines += level == 1 && strstr(line, "rude: the result is not LICTOR_PASSING") == line;
    again_lines += level == 1 && strstr(line, "again: the result is not") == line;
    missed_lines += strstr(line, "worker") && strstr(line, "TTL");
    lost_lines += level == 1 && strstr(line, "no connection to") == line;
    snprintf(last_line, sizeof last_line, "%s", line);
}

void lictor_port_lock(void) {
    if (is_locked++) printf("the lock is nested\n"), exit(1);
}

void lictor_port_unlock(void) { is_locked--; }

int lictor_port_random(uint8_t *bytes, size_t size) {
    memset(bytes, 4, size);
    return entropy == REPEATS || (entropy == GOOD && !getentropy(bytes, size)) ? LICTOR_OK : LICTOR_SYSTEM;
}

static int run_for(int ms) {
    int result = 0;
    for (; ms > 0 && result >= 0; ms -= 50, millis += 50) result = lictor_poll(0);
    return result;
}

/* It fills its whole buffer, with no zero and no UTF-8, calls what it should not, and returns no health. */
static int rude(char *text, size_t size, void *runs) {
    memset(text, 0xff, size);
    ++*(int *)runs;
    EXPECT(LICTOR_INVALID, "must not call", lictor_poll(0));
    return 77;
}

static int removes_itself(char *text, size_t size, void *id) {
    (void)text, (void)size;
    WORKS(lictor_remove_check(id));
    return LICTOR_PASSING;
}

static int count(char *text, size_t size, void *runs) {
    (void)text, (void)size;
    ++*(int *)runs;
    return LICTOR_PASSING;
}

/* It sets its next interval. */
static int renews(char *text, size_t size, void *runs) {
    WORKS(lictor_check(NULL, "again", 2, renews, runs));
    return count(text, size, runs), 77; /* the log shows whether this result counts */
}

/* It replaces itself by a new check, and registers a second one with the same function. */
static int replaces(char *text, size_t size, void *runs) {
    WORKS(lictor_remove_check("again"));
    WORKS(lictor_check(NULL, "again", 2, replaces, runs));
    WORKS(lictor_check(NULL, "other", 2, replaces, runs));
    return count(text, size, runs);
}

/* It hands over to another function. */
static int hands_over(char *text, size_t size, void *runs) {
    (void)text, (void)size;
    WORKS(lictor_check(NULL, "again", 600, count, runs));
    return 77;
}

static void changed(const char *value, size_t size, void *arg) { (void)value, (void)size, (void)arg; }

static void found(int result, const lictor_address *instance, void *place) {
    CHECK((instance != NULL) == (result >= 0));
    *(int *)place = result;
}

/* It searches again at once, until the agent leaves. */
static void restless(int result, const lictor_address *instance, void *place) {
    found(result, instance, place);
    lictor_find("nothing", restless, place);
}

static int save(const void *bytes, size_t size, void *arg) {
    (void)arg;
    CHECK(!is_locked && size <= LICTOR_SAVED_SIZE);
    memcpy(saved, bytes, saved_size = size);
    saves++;
    return LICTOR_OK;
}

/* lictor_start calls it, and it may use the agent like every other callback. */
static int save_and_call(const void *bytes, size_t size, void *arg) {
    lictor_state state;
    WORKS(lictor_status(&state));
    WORKS(lictor_service("early", 1, NULL));
    EXPECT(LICTOR_STOPPED, "", lictor_poll(0));
    return save(bytes, size, arg);
}

static int cannot_save(const void *bytes, size_t size, void *arg) { return (void)bytes, (void)size, (void)arg, -1; }

static const char *letters(size_t count) {
    static char text[5001];
    memset(text, 'x', sizeof text - 1);
    return text + sizeof text - 1 - count;
}

static void leave(void) {
    WORKS(lictor_leave());
    EXPECT(LICTOR_STOPPED, "", run_for(60000));
}

static void without_an_agent(void) {
    lictor_state state;
    EXPECT(LICTOR_STOPPED, "", lictor_poll(0));
    EXPECT(LICTOR_STOPPED, "", lictor_status(&state));
    EXPECT(LICTOR_STOPPED, "lictor_start", lictor_service("a", 1, NULL));
    EXPECT(LICTOR_STOPPED, "lictor_start", lictor_leave());
    EXPECT(LICTOR_INVALID, "NULL", lictor_status(NULL));
    EXPECT(LICTOR_INVALID, "negative", lictor_poll(-1));
    EXPECT(LICTOR_STOPPED, "lictor_start", lictor_on_restart(NULL, NULL));
}

static void wrong_crash_memory(void) {
    static lictor_crash_memory memory;
    static const lictor_range none = {NULL, NULL}, high = {&memory, (void *)UINTPTR_MAX};
    const lictor_crash crash = {.cause = 99};
    lictor_crashed(&crash);
    EXPECT(LICTOR_INVALID, "with memory and code", lictor_report_crashes(NULL, &none, 1));
    EXPECT(LICTOR_INVALID, "with memory and code", lictor_report_crashes(&memory, NULL, 1));
    EXPECT(LICTOR_INVALID, "with memory and code", lictor_report_crashes(&memory, &none, 0));
    EXPECT(LICTOR_INVALID, "above 4 GB", lictor_report_crashes(&memory, &high, 1));
    WORKS(lictor_report_crashes(&memory, &none, 1));
    EXPECT(LICTOR_INVALID, "once", lictor_report_crashes(&memory, &none, 1));
    lictor_crashed(NULL);
    CHECK(lictor_set_battery(-1) == LICTOR_INVALID);
}

static void wrong_rings(void) {
    static char ring[512];
    EXPECT(LICTOR_INVALID, "512 to", lictor_log_ring(NULL, sizeof ring));
    EXPECT(LICTOR_INVALID, "512 to", lictor_log_ring(ring, sizeof ring - 1));
    lictor_log(1, "there is no ring yet");
    WORKS(lictor_log_ring(ring, sizeof ring));
    EXPECT(LICTOR_INVALID, "once", lictor_log_ring(ring, sizeof ring));
    lictor_log(-7, NULL);
    lictor_log(99, letters(2000));
}

static void wrong_settings(char *memory, size_t size) {
    static const uint8_t erased[16] = {255, 255, 255, 255};
    EXPECT(LICTOR_INVALID, "NULL", lictor_start(NULL, memory, size));
    EXPECT(LICTOR_INVALID, "NULL", lictor_start(CONFIG(.name = "a"), NULL, size));
    EXPECT(LICTOR_INVALID, "size", lictor_start(CONFIG(.name = "a"), memory, (size_t)-1));
    EXPECT(LICTOR_INVALID, "a name or a mac", START(.name = NULL));
    EXPECT(LICTOR_INVALID, "name is not UTF-8", START(.name = "\xff"));
    EXPECT(LICTOR_INVALID, "64 bytes", START(.name = letters(65)));
    EXPECT(LICTOR_INVALID, "base64", START(.name = "a", .key = ""));
    EXPECT(LICTOR_INVALID, "base64", START(.name = "a", .key = "AAAA"));
    EXPECT(LICTOR_INVALID, "base64", START(.name = "a", .key = letters(400)));
    EXPECT(LICTOR_INVALID, "base64", START(.name = "a", .key = "secret!"));
    CHECK(!strstr(last_line, "secret"));
    EXPECT(LICTOR_INVALID, "more than 4", START(.name = "a", .join = "a,b,c,d,e"));
    EXPECT(LICTOR_INVALID, "http://a", START(.name = "a", .join = "http://a"));
    EXPECT(LICTOR_INVALID, "a:70000", START(.name = "a", .join = "a:70000"));
    EXPECT(LICTOR_INVALID, "IPv4", START(.name = "a", .join = "[::1]:8301"));
    EXPECT(LICTOR_INVALID, "needs a token", START(.name = "a", .require_channel = 1));
    EXPECT(LICTOR_INVALID, "10 to 900", START(.name = "a", .heartbeat = 9));
    EXPECT(LICTOR_INVALID, "needs a token", START(.name = "a", .heartbeat = 30, .join = "a:8300"));
    EXPECT(LICTOR_INVALID, "HOST:PORT", START(.name = "a", .heartbeat = 30, .token = "t", .join = "a"));
    EXPECT(LICTOR_INVALID, "no gossip_port", START(.name = "a", .heartbeat = 30, .dns_port = 53));
    EXPECT(LICTOR_INVALID, "too long", START(.name = "a", .token = letters(2000)));
    EXPECT(LICTOR_INVALID, "64 bytes", START(.name = "a", .firmware = letters(65)));
    EXPECT(LICTOR_INVALID, "reset", START(.name = "a", .reset = 8));
    EXPECT(LICTOR_INVALID, "ports", START(.name = "a", .dns_port = 8301));
    EXPECT(LICTOR_INVALID, "something else", START(.settings = "no page of settings", .settings_size = 19));
    EXPECT(LICTOR_INVALID, "blank", START(.settings = erased, .settings_size = sizeof erased));
    EXPECT(LICTOR_INVALID, "settings_size", START(.settings = erased));
    EXPECT(LICTOR_INVALID, "saved is NULL", START(.name = "a", .saved_size = 1));
    EXPECT(LICTOR_INVALID, "IPv4", lictor_start(&(lictor_config){.name = "a", .address = "::1"}, memory, size));
    EXPECT(LICTOR_FULL, "more bytes", START(.name = "a", .checks = 255, .services = 255));
    EXPECT(LICTOR_AGAIN, "", lictor_start(&(lictor_config){.name = "a", .save = save}, memory, size));
    for (entropy = REPEATS; entropy != GOOD; entropy--)
        EXPECT(LICTOR_SYSTEM, "lictor_port_random", START(.name = "a", .save = save));

    /* A start that fails closes its sockets, or the next one would fail too. */
    lictor_address dns = {{0}, 8600};
    CHECK(sscanf(own, "%hhu.%hhu.%hhu.%hhu", &dns.ip[0], &dns.ip[1], &dns.ip[2], &dns.ip[3]) == 4);
    const int taken = lictor_port_bind(&dns);
    EXPECT(LICTOR_SYSTEM, "port 8600", START(.name = "a", .save = save));
    lictor_port_close(taken);
    CHECK(saves == 0);
}

/* The log says exactly how much is missing. Each block is on the heap, where valgrind guards its end. */
static void little_memory(void) {
    lictor_state state;
    size_t least = 0;
    char byte;
    EXPECT(LICTOR_FULL, "more bytes", lictor_start(CONFIG(.name = "a"), &byte, 0));
    CHECK(sscanf(last_line, "the memory needs %zu", &least) == 1);
    for (size_t offset = 0; offset < 8; offset++) {
        char *block = malloc(offset + least);
        EXPECT(LICTOR_FULL, "needs 1 more", lictor_start(CONFIG(.name = "a"), block + offset, least - 1));
        WORKS(lictor_start(CONFIG(.name = "a"), block + offset, least));
        CHECK(lictor_status(&state) == LICTOR_OK && state.room == 4);
        leave();
        free(block);
    }
    for (size_t members = 4; members < 1000; members = 2 * members - 3) {
        const size_t size = LICTOR_MEMORY(members) + 20 * LICTOR_ENTRY_MEMORY;
        char *memory = malloc(size);
        WORKS(START(.name = letters(64), .token = letters(36), .services = 2 + 5, .checks = 4 + 15));
        CHECK(lictor_status(&state) == LICTOR_OK && state.room >= members);
        leave();
        free(memory);
    }
}

static void wrong_calls(char *memory, size_t size) {
    int runs[4] = {0}, result = 99;
    memset(memory, 0xaa, size);
    WORKS(START(.name = "a\n", .key = " MDEyMzQ1Njc4OWFiY2RlZg==\r\n", .datacenter = "DC1"));
    EXPECT(LICTOR_INVALID, "already", START(.name = "a"));
    EXPECT(LICTOR_INVALID, "NULL or empty", lictor_service(NULL, 1, NULL));
    EXPECT(LICTOR_INVALID, "xxx", lictor_service(letters(5000), 1, NULL));
    EXPECT(LICTOR_INVALID, "8 tags", lictor_service("a", 1, "1,2,3,4,5,6,7,8,9"));
    EXPECT(LICTOR_FULL, "no room", lictor_service("a", 1, letters(5000)));
    EXPECT(LICTOR_UNKNOWN, "two?lines", lictor_remove_service("two\nlines"));
    EXPECT(LICTOR_UNKNOWN, "nobody", lictor_remove_check("nobody"));
    EXPECT(LICTOR_UNKNOWN, "nobody", lictor_report("nobody", LICTOR_PASSING, NULL));
    EXPECT(LICTOR_UNKNOWN, "nobody", lictor_check_ttl("nobody", "a", 5));
    EXPECT(LICTOR_INVALID, "NULL", lictor_check(NULL, "a", 5, NULL, NULL));
    EXPECT(LICTOR_INVALID, "NULL", lictor_check(NULL, NULL, 5, count, NULL));
    EXPECT(LICTOR_INVALID, "seconds", lictor_check(NULL, "a", 0, count, NULL));
    EXPECT(LICTOR_INVALID, "NULL", lictor_watch("key", NULL, NULL));
    EXPECT(LICTOR_INVALID, "empty", lictor_watch("", changed, NULL));
    EXPECT(LICTOR_INVALID, "128 bytes", lictor_watch(letters(129), changed, NULL));
    WORKS(lictor_watch(NULL, NULL, NULL));
    EXPECT(LICTOR_INVALID, "reserved", lictor_check(NULL, "board", 5, count, NULL));
    EXPECT(LICTOR_INVALID, "reserved", lictor_check_ttl(NULL, "board", 5));
    EXPECT(LICTOR_INVALID, "reserved", lictor_report("board", LICTOR_CRITICAL, NULL));
    EXPECT(LICTOR_INVALID, "reserved", lictor_remove_check("board"));

    WORKS(lictor_service("a", 1, NULL));
    WORKS(lictor_service("b", 1, ""));
    EXPECT(LICTOR_FULL, "services", lictor_service("c", 1, NULL));
    WORKS(lictor_check_ttl("a", "ttl", UINT_MAX));
    EXPECT(LICTOR_INVALID, "LICTOR_PASSING", lictor_report("ttl", 3, NULL));
    WORKS(lictor_report("ttl", LICTOR_PASSING, "21 \xb0" "C"));
    WORKS(lictor_report("ttl", LICTOR_PASSING, letters(5000)));

    /* A new check gets the slot of a removed one, but not its function. */
    for (char id[] = "a"; id[0] < 'k'; id[0]++) {
        WORKS(lictor_check(NULL, id, 1, count, &runs[0]));
        WORKS(lictor_remove_check(id));
    }
    WORKS(lictor_check(NULL, "rude", 1, rude, &runs[1]));
    WORKS(lictor_check(NULL, "gone", 1, removes_itself, "gone"));
    WORKS(lictor_check("b", "replaced", 1, count, &runs[2]));
    WORKS(lictor_check("b", "replaced", 1, count, &runs[3]));
    EXPECT(LICTOR_FULL, "checks", lictor_check_ttl(NULL, "fifth", 1));
    rude_lines = 0;
    CHECK(run_for(3500) >= 0);
    CHECK(rude_lines == 1);
    CHECK(runs[0] == 0 && runs[2] == 0);
    CHECK(runs[1] >= 4); /* a first run that fails is repeated early */
    CHECK(runs[3] == 4 || runs[3] == 5); /* the second run is at a random point of the interval */
    EXPECT(LICTOR_UNKNOWN, "gone", lictor_remove_check("gone"));

    EXPECT(LICTOR_INVALID, "no name of a service", lictor_find("tag.a", found, &result));
    EXPECT(LICTOR_INVALID, "no name of a service", lictor_find(letters(64), found, &result));
    EXPECT(LICTOR_INVALID, "NULL", lictor_find("a", NULL, NULL));
    WORKS(lictor_find("nothing", restless, &result));
    EXPECT(LICTOR_AGAIN, "has not ended", lictor_find("a", found, &result));
    CHECK(run_for(5100) >= 0 && result == LICTOR_AGAIN);

    WORKS(lictor_leave());
    EXPECT(LICTOR_STOPPED, "leaving", lictor_service("a", 1, NULL));
    leave();
}

static void saved_state(char *memory, size_t size) {
    const char *join = own;
    WORKS(START(.name = "a", .join = join, .save = save));
    CHECK(saves == 1);
    leave();
    WORKS(START(.name = "a", .join = join, .saved = saved, .saved_size = sizeof saved));
    CHECK(!last_line[0]);
    leave();
    EXPECT(LICTOR_OK, "damaged", START(.name = "a", .join = join, .saved = saved, .saved_size = saved_size - 1));
    leave();
    EXPECT(LICTOR_OK, "could not save", START(.name = "a", .join = join, .save = cannot_save));
    leave();
    WORKS(START(.name = "a", .join = join, .save = save_and_call));
    WORKS(lictor_remove_service("early"));
    leave();
}

static void checks_that_register_themselves(char *memory, size_t size) {
    int runs = 0;
    lictor_state before, after;
    WORKS(START(.name = "a", .join = own));
    WORKS(lictor_check(NULL, "again", 1, renews, &runs));
    CHECK(lictor_poll(0) >= 0);
    CHECK(again_lines == 1);
    CHECK(run_for(6000) >= 0);
    CHECK(runs >= 2 && runs < 30);
    runs = 0;
    WORKS(lictor_check(NULL, "again", 1, replaces, &runs));
    CHECK(run_for(6000) >= 0);
    CHECK(runs >= 2 && runs < 30);
    /* No server has confirmed the removal. */
    WORKS(lictor_status(&before));
    WORKS(lictor_remove_check("again"));
    WORKS(lictor_status(&after));
    CHECK(after.unsynced == before.unsynced);

    WORKS(lictor_remove_check("other"));
    runs = again_lines = 0;
    WORKS(lictor_check(NULL, "again", 600, hands_over, &runs));
    CHECK(run_for(1500) >= 0);
    CHECK(again_lines == 1);
    CHECK(runs == 1);

    WORKS(lictor_check_ttl(NULL, "worker", 4));
    WORKS(lictor_report("worker", LICTOR_PASSING, NULL));
    for (int round = 0; round < 3; round++) {
        CHECK(run_for(2000) >= 0);
        WORKS(lictor_check_ttl(NULL, "worker", 4));
    }
    CHECK(missed_lines == 1);
    leave();
}

static void names_outside_of_dns(char *memory, size_t size) {
    EXPECT(LICTOR_OK, "a b: this name will not be discoverable", START(.name = "a b", .join = own));
    EXPECT(LICTOR_OK, "a.b: this name will not be discoverable", lictor_service("a.b", 1, NULL));
    WORKS(lictor_service("Door-1", 1, NULL));
    CHECK(!last_line[0]);
    leave();
    EXPECT(LICTOR_OK, "not be discoverable", START(.name = letters(64), .join = own));
    leave();
}

static void too_many_watches(char *memory, size_t size) {
    EXPECT(LICTOR_STOPPED, "lictor_start", lictor_add_watch("a", changed, NULL));
    WORKS(START(.name = "a"));
    EXPECT(LICTOR_INVALID, "NULL", lictor_add_watch(NULL, changed, NULL));
    EXPECT(LICTOR_INVALID, "NULL", lictor_add_watch("a", NULL, NULL));
    EXPECT(LICTOR_INVALID, "128 bytes", lictor_add_watch(letters(129), changed, NULL));
    EXPECT(LICTOR_UNKNOWN, "not watched", lictor_remove_watch("a"));
    WORKS(lictor_watch("a", changed, NULL));
    WORKS(lictor_add_watch(letters(128), changed, NULL));
    WORKS(lictor_add_watch("c", changed, NULL));
    WORKS(lictor_add_watch("c", changed, NULL));
    EXPECT(LICTOR_FULL, "at most 3 keys", lictor_add_watch("d", changed, NULL));
    WORKS(lictor_watch("d", changed, NULL));
    EXPECT(LICTOR_UNKNOWN, "not watched", lictor_remove_watch("a"));
    WORKS(lictor_watch(NULL, NULL, NULL));
    WORKS(lictor_add_watch("e", changed, NULL));
    EXPECT(LICTOR_FULL, "at most 3 keys", lictor_watch("f", changed, NULL));
    WORKS(lictor_remove_watch(letters(128)));
    WORKS(lictor_watch("f", changed, NULL));
    leave();
}

static void wrong_metadata(char *memory, size_t size) {
    EXPECT(LICTOR_STOPPED, "lictor_start", lictor_meta("room", "attic"));
    WORKS(START(.name = letters(63), .token = letters(36), .board = letters(64), .firmware = letters(64)));
    EXPECT(LICTOR_INVALID, "NULL", lictor_meta(NULL, "attic"));
    EXPECT(LICTOR_INVALID, "letters, digits", lictor_meta("my room", "attic"));
    EXPECT(LICTOR_INVALID, "UTF-8", lictor_meta("room", "\xff"));
    EXPECT(LICTOR_INVALID, "reserved", lictor_meta("board", "x"));
    EXPECT(LICTOR_INVALID, "reserved", lictor_meta("within", "x"));
    EXPECT(LICTOR_INVALID, "reserved", lictor_meta("lictor-start", "x"));
    EXPECT(LICTOR_INVALID, "reserved", lictor_meta("consul-version", "x"));
    EXPECT(LICTOR_FULL, "no room", lictor_meta("room", letters(5000)));
    /* 8 pairs with 239 bytes. */
    WORKS(lictor_meta("a", letters(231)));
    for (char key[] = "b"; key[0] <= 'h'; key[0]++) WORKS(lictor_meta(key, ""));
    EXPECT(LICTOR_FULL, "no room", lictor_meta("b", "x"));
    WORKS(lictor_meta("a", "short"));
    EXPECT(LICTOR_FULL, "no room", lictor_meta("i", ""));
    WORKS(lictor_meta("b", NULL));
    WORKS(lictor_meta("i", ""));
    leave();
}

static void no_network(void) {
    char blank[1024];
    lictor_network network = {.wifi = "left over"};
    memset(blank, 0xff, sizeof blank);
    EXPECT(LICTOR_INVALID, "NULL", lictor_settings_network(blank, sizeof blank, NULL));
    EXPECT(LICTOR_INVALID, "NULL", lictor_settings_network(NULL, sizeof blank, &network));
    EXPECT(LICTOR_INVALID, "blank", lictor_settings_network(blank, sizeof blank, &network));
    CHECK(!network.wifi[0]);
    EXPECT(LICTOR_INVALID, "blank", lictor_settings_second_wifi(blank, sizeof blank, &network));
    EXPECT(LICTOR_INVALID, "NULL", lictor_wifi_choose(LICTOR_OK, NULL));

    char name[LICTOR_HOST_NAME_SIZE];
    EXPECT(LICTOR_INVALID, "NULL", lictor_host_name(NULL, name));
    WORKS(lictor_host_name(&(lictor_config){.name = "door 1"}, name));
    CHECK(!strcmp(name, "door-1"));
}

/* Nothing listens on these ports of its own address. */
static void a_lasting_error_is_logged_once_an_hour(char *memory, size_t size) {
    char join[64];
    snprintf(join, sizeof join, "%s:1,%s:2", own, own);
    WORKS(START(.name = "a", .token = "secret", .heartbeat = 60, .join = join));
    run_for(30 * 1000);
    check(lost_lines == 2, "the errors of a lost link", lost_lines);
    millis += 60 * 60 * 1000;
    run_for(70 * 1000);
    check(lost_lines == 4, "the errors after an hour", lost_lines);
    leave();
}

int main(int count, char **arguments) {
    const size_t size = LICTOR_MEMORY(16);
    if (count != 2) return 2;
    char *memory = malloc(size + 1);
    own = arguments[1];
    without_an_agent();
    wrong_rings();
    wrong_crash_memory();
    wrong_settings(memory + 1, size);
    little_memory();
    for (int round = 0; round < 2; round++) wrong_calls(memory + 1, size);
    saved_state(memory + 1, size);
    names_outside_of_dns(memory + 1, size);
    checks_that_register_themselves(memory + 1, size);
    too_many_watches(memory + 1, size);
    wrong_metadata(memory + 1, size);
    no_network();
    a_lasting_error_is_logged_once_an_hour(memory + 1, size);
    free(memory);
    without_an_agent();
    printf("%d calls were right, and %d wrong\n", passed, failed);
    return failed != 0;
}
