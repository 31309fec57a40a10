/* Lictor for firmware in C and C++: the device becomes a member of a Lictor or Consul cluster.
 *
 * All texts are UTF-8, and are copied. Any task may call any function, and an interrupt handler those that take no lock.
 *
 * Later releases may add functions, negative results, and fields at the end of structs. Firmware that zeroes
 * lictor_config and takes every negative result for an error only has to be compiled again.
 *
 * SPDX-License-Identifier: MIT OR Apache-2.0 */
#ifndef LICTOR_H
#define LICTOR_H
#include <stddef.h>
#include <stdint.h>
#ifdef __cplusplus
extern "C" {
#endif

#define LICTOR_VERSION "0.5.0" /* of this library; since 0.2 */

enum { /* Results. The log has the reasons. */
    LICTOR_STALE = 1,    /* lictor_find: no answer in time (1.8 s for a known service): the last known instance, or our own */
    LICTOR_OK = 0,
    LICTOR_AGAIN = -1,   /* not now: no address yet, no server, or the same call is under way */
    LICTOR_INVALID = -2, /* an argument or a setting is wrong */
    LICTOR_FULL = -3,    /* too little memory, or a table is full */
    LICTOR_UNKNOWN = -4, /* no service, check or healthy instance has this name */
    LICTOR_STOPPED = -5, /* the agent has not started, or leaves */
    LICTOR_SYSTEM = -6,  /* no socket, or no random numbers */
    LICTOR_REFUSED = -7  /* the other side refuses */
};
enum { LICTOR_PASSING = 0, LICTOR_WARNING = 1, LICTOR_CRITICAL = 2 };
enum { /* Why the device has started. */
    LICTOR_RESET_UNKNOWN = 0,
    LICTOR_RESET_POWER_ON = 1,
    LICTOR_RESET_PIN = 2,
    LICTOR_RESET_BROWN_OUT = 3,
    LICTOR_RESET_WATCHDOG = 4,
    LICTOR_RESET_SOFTWARE = 5,
    LICTOR_RESET_REQUESTED = 6, /* by the function of lictor_on_restart. This and the next are no problem. Since 0.2 */
    LICTOR_RESET_UPDATE = 7     /* for new firmware or settings */
};

typedef struct { uint8_t ip[4]; uint16_t port; } lictor_address;

/* Callbacks run in lictor_poll, and may call every other function. Their pointers are valid until they return. */

/* Returns LICTOR_PASSING, _WARNING or _CRITICAL, and may write a line about it. */
typedef int (*lictor_check_fn)(char *text, size_t size, void *arg);
/* A zero byte follows the value. NULL: the key does not exist. */
typedef void (*lictor_value_fn)(const char *value, size_t size, void *arg);
/* result is LICTOR_OK or LICTOR_STALE. Otherwise it is negative, and instance is NULL. */
typedef void (*lictor_found_fn)(int result, const lictor_address *instance, void *arg);
/* Replaces the stored bytes, so that either the old or the new ones survive a power cut. Returns LICTOR_OK when the new
 * ones are durable. They contain gossip keys. lictor_start calls it too. */
typedef int (*lictor_save_fn)(const void *bytes, size_t size, void *arg);
#define LICTOR_SAVED_SIZE 256 /* the most bytes that it gets */

typedef struct { /* Zero or NULL means the default. */
    const char *name;       /* default: made from mac */
    const char *join;       /* up to 4: "10.0.0.2,consul.lan:8301" */
    const char *key;        /* gossip key, as `lictor keygen` prints it; an empty one is an error */
    const char *token;      /* ACL token; it is also the key of the encrypted channel to Lictor's servers */
    const char *datacenter; /* "dc1" */
    const char *address;    /* listen only on this IPv4 address; default: on all, and follow that of the network */
    const char *board;      /* for `lictor device list`; default: "c" */
    const char *firmware;   /* its version, for the same list */
    const uint8_t *mac;     /* 6 bytes, for the node ID */
    const void *settings;   /* page of `lictor device provision`; the other fields override it */
    size_t settings_size;
    const void *saved;      /* what save has stored last; more bytes may follow */
    size_t saved_size;
    lictor_save_fn save;    /* without it, a restart loses rotated gossip keys */
    void *save_arg;
    uint16_t gossip_port, dns_port; /* 8301, 8600 */
    uint8_t services, checks;       /* room for 2 and 4 */
    uint8_t require_channel;        /* 1: never call servers in plain text */
    uint8_t low_bandwidth;          /* 1: send rarely */
    uint8_t reset;                  /* LICTOR_RESET_* */
    uint16_t heartbeat;             /* 10 to 900 seconds: a remote device, which works behind NAT. It needs a token and
                                     * no key, and join has the servers' RPC port or board_port. Since 0.2 */
} lictor_config;

typedef struct {
    uint16_t members, servers; /* alive ones; the device itself is a member. A remote one counts itself, and its server */
    uint16_t room;             /* members that fit into the memory */
    uint16_t unsynced;         /* services and checks whose state or removal the catalog does not have yet */
    uint16_t denied;           /* those of them that the servers refuse, because the token lacks the right */
} lictor_state;

/* Bytes that are enough for this many members (at least 4), 2 services and 4 checks. */
#define LICTOR_MEMORY(members) (34848 + 440 * sizeof(void *) + 272 * (size_t)(members))
#define LICTOR_ENTRY_MEMORY 448 /* add this for each further service or check */

/* The agent uses memory, which may have any alignment and content, until lictor_poll returns LICTOR_STOPPED. */
#define lictor_start lictor_start_v2 /* a library with other structs does not link */
int lictor_start(const lictor_config *config, void *memory, size_t size);
/* Does the work and calls the callbacks. Call it at least every 400 ms, from one task. Sleeps for at most wait_ms.
 * Returns the milliseconds until the next timer is due, or an error. */
int lictor_poll(int wait_ms);

/* These three register, or replace what has the same name. */
int lictor_service(const char *name, uint16_t port, const char *tags /* up to 8: "a,b" */);
/* service NULL: a check of the node. */
int lictor_check(const char *service, const char *id, unsigned seconds, lictor_check_fn run, void *arg);
/* Critical unless lictor_report is called within so many seconds. */
int lictor_check_ttl(const char *service, const char *id, unsigned seconds);
int lictor_report(const char *id, int health, const char *text);
int lictor_remove_service(const char *name); /* with its checks */
int lictor_remove_check(const char *id);

/* A key with up to 512 bytes: its value now and after each change. The next call ends this watch, also with key NULL. */
int lictor_watch(const char *key, lictor_value_fn changed, void *arg);
/* One healthy instance; instances take turns. After LICTOR_OK, found is called once, within 5 s. */
int lictor_find(const char *service, lictor_found_fn found, void *arg);
int lictor_status(lictor_state *state);
/* Leaves the cluster. Go on polling until LICTOR_STOPPED. */
int lictor_leave(void);

/* The rest is since 0.2. */

/* Reports that the last run has crashed at this place, such as "main.c:83". Call it before the first lictor_poll. */
int lictor_panicked(const char *place);
/* For `lictor device restart` and `identify`. The device refuses a command whose function is NULL, as it is at first. */
typedef void (*lictor_restart_fn)(void *arg); /* resets the device; the next start gives LICTOR_RESET_REQUESTED */
typedef void (*lictor_identify_fn)(unsigned seconds, void *arg); /* begins to blink an LED, and returns at once */
int lictor_on_restart(lictor_restart_fn restart, void *arg);
int lictor_on_identify(lictor_identify_fn identify, void *arg);
/* Keeps the latest log lines for `lictor device logs`, in 512 to 65,536 bytes that are lent for ever. Lines from before a
 * reset stay if the start of the firmware does not overwrite this memory. Call it once, best before lictor_start. */
int lictor_log_ring(void *memory, size_t size);
/* Adds a line of the firmware to the ring, which has those of the library already. Levels: 1 error, 2 warning, 3 info. It
 * takes no lock, so a handler of crashes may call it too. */
void lictor_log(int level, const char *line);

/* The rest is since 0.3. */

/* Like lictor_watch, but the other watches go on. Keys are read in turn: with several, a change takes up to 30 s. On a
 * remote device, the first two keys are prompt, and a change of the third takes up to a heartbeat. */
#define LICTOR_WATCHES 3 /* the most keys, with that of lictor_watch */
int lictor_add_watch(const char *key, lictor_value_fn changed, void *arg);
int lictor_remove_watch(const char *key);

/* Sets node metadata, also in place of that of the settings. value NULL takes back an earlier call. There is room for 8
 * pairs with 239 bytes together. */
int lictor_meta(const char *key, const char *value);

typedef struct { /* What the settings do not have is empty, or zero. */
    char wifi[33], password[65], country[3]; /* country: "DE" */
    uint8_t is_static;                       /* 0: DHCP */
    uint8_t address[4], netmask[4], gateway[4], dns[4];
} lictor_network;
/* Reads the network from a page of `lictor device provision`. It needs no agent, so call it before lictor_start. */
int lictor_settings_network(const void *settings, size_t size, lictor_network *network);

/* The rest is since 0.5. */

/* For firmware that joins Wi-Fi itself: tells the library how that has ended, also before lictor_start, so that the history
 * shows the cause of an outage. result is LICTOR_OK, LICTOR_REFUSED for a wrong password, or LICTOR_UNKNOWN if the network is
 * lost or not in reach. Pass its name only if the firmware uses both networks of its settings, and otherwise NULL. */
int lictor_wifi(int result, const char *name);

/* Like lictor_settings_network, with the second Wi-Fi network in place of the first. Its name is empty if there is none. */
int lictor_settings_second_wifi(const void *settings, size_t size, lictor_network *network);
/* For firmware that uses both networks, instead of lictor_wifi. Begin with the first, and call this from one task: with
 * LICTOR_REFUSED or LICTOR_UNKNOWN after a failed attempt to join, LICTOR_OK every few seconds in a network, and LICTOR_AGAIN
 * once that is lost. Returns the index of the network to be in: leave one that leads to no server when it changes. */
int lictor_wifi_choose(int result, const lictor_network networks[2]);

/* Writes the name to send with DHCP: that of the device, in letters, digits and dashes. It needs no agent. */
#define LICTOR_HOST_NAME_SIZE 33
int lictor_host_name(const lictor_config *config, char name[LICTOR_HOST_NAME_SIZE]);

/* The device's readings about itself, in the check `board`. These take no lock, and work before lictor_start too. */
void lictor_set_signal(int dbm);           /* 0: there is none */
int lictor_set_battery(int percent);       /* LICTOR_INVALID if it is negative; more than 100 counts as 100 */
void lictor_note_free_heap(size_t bytes);  /* the least value is reported */
void lictor_note_used_stack(size_t bytes); /* the highest value is reported */

typedef struct { const void *start, *end; } lictor_range; /* end is the address behind it */
typedef struct { uint32_t words[47]; } lictor_crash_memory; /* only the library knows its format */
/* For `lictor device crashes`: lends memory for ever that the start of the firmware does not overwrite. The agent sends the
 * report in it, until a server has stored it. Call it once, best before lictor_start.
 *
 * code lists all machine code, and must stay valid. The first range identifies the ELF file, so it must lie within one section,
 * best as the whole of .text. This call reads all of that range. Addresses have at most 32 bits. */
int lictor_report_crashes(lictor_crash_memory *memory, const lictor_range *code, size_t count);

enum { /* Causes of a crash. */
    LICTOR_CRASH_PANIC = 1,    /* also abort, or a failed assertion */
    LICTOR_CRASH_HANG = 2,     /* the watchdog is about to reset the device */
    LICTOR_CRASH_CORTEX_M = 3, /* status is CFSR, and address MMFAR or BFAR. A Cortex-M0 has none of them */
    LICTOR_CRASH_RISC_V = 4    /* status is mcause, and address mtval */
};
typedef struct {
    int cause;
    uint32_t status, address;
    uint32_t pc, lr;    /* of the code that has crashed, and not of the handler. lr is ra on RISC-V */
    lictor_range stack; /* from the exact stack pointer of that code to the top of its stack, or empty. All of it is read */
} lictor_crash;
/* Keeps a crash for the next start, unless that of an earlier one is still unsent. It takes no lock and about 800 bytes of stack, so
 * any handler may call it. Before lictor_report_crashes, it does nothing. */
void lictor_crashed(const lictor_crash *crash);

#ifdef __cplusplus
}
#endif
#endif
